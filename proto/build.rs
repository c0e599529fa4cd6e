//! Compiles every `.proto` under `fleet/` with protox, so that no `protoc` has to be installed.

use std::path::{Path, PathBuf};

use prost::Message as _;

/// Messages that contain secrets. `src/redacted.rs` implements `Debug` for them.
const WITH_SECRETS: &[&str] = &[
    ".fleet.v1.GetGitResponse",
    ".fleet.v1.BucketKeys",
    ".fleet.v1.EnablePreviewsRequest",
    ".fleet.v1.AccessLink",
    ".fleet.internal.SignInRoute",
    ".fleet.internal.IngressOrder",
    ".fleet.v1.DnsProvider",
    ".fleet.v1.BackupSource",
    ".fleet.v1.SetBucketResponse",
    ".fleet.internal.WebhookRequest",
    ".fleet.internal.BuildOrders",
    ".fleet.v1.AddRegistryRequest",
    ".fleet.v1.ResourceCredentials",
    ".fleet.internal.LogForwarder",
    ".fleet.v1.GetConfigFileResponse",
    ".fleet.v1.SetConfigFileRequest",
    ".fleet.v1.LogCollector",
    ".fleet.v1.AddCertificateRequest",
    ".fleet.internal.ServedCertificate",
    ".fleet.internal.TicketKey",
    ".fleet.internal.StoreKeysRequest",
    ".fleet.v1.AddUserResponse",
    ".fleet.v1.IssuedToken",
    ".fleet.v1.OpenDashboardResponse",
    ".fleet.v1.RedeemRequest",
    ".fleet.v1.ExchangeRequest",
    ".fleet.v1.AddProviderRequest",
    ".fleet.v1.AddChannelRequest",
    ".fleet.v1.AddChannelResponse",
    ".fleet.v1.SetMailServerRequest",
    ".fleet.v1.RotateSecretResponse",
    ".fleet.v1.ExportClusterKeyResponse",
];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let root = PathBuf::from(std::env::var("CARGO_MANIFEST_DIR")?);
    println!("cargo:rerun-if-changed=fleet");
    let mut files = Vec::new();
    collect(&root.join("fleet"), &mut files)?;
    files.sort();

    let descriptors = protox::compile(&files, [&root])?;
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    // Server reflection lists only the public package.
    let mut public = descriptors.clone();
    public
        .file
        .retain(|file| file.package() != "fleet.internal");
    std::fs::write(out.join("fleet.v1.bin"), public.encode_to_vec())?;
    public
        .file
        .iter_mut()
        .for_each(|file| file.source_code_info = None);
    std::fs::write(out.join("fleet.v1.types.bin"), public.encode_to_vec())?;

    tonic_prost_build::configure()
        .bytes(".")
        .btree_map(".")
        .skip_debug(WITH_SECRETS)
        .compile_fds(descriptors)?;
    Ok(())
}

fn collect(dir: &Path, files: &mut Vec<PathBuf>) -> std::io::Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            collect(&path, files)?;
        } else if path.extension().is_some_and(|ext| ext == "proto") {
            files.push(path);
        }
    }
    Ok(())
}
