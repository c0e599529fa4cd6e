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
    for package in ["fleet.v1.rs", "fleet.internal.rs"] {
        share_transport(&out.join(package))?;
    }
    Ok(())
}

/// Makes the unary methods in a generated file use `src/unary.rs`. The generator has no option for that.
fn share_transport(file: &Path) -> Result<(), Box<dyn std::error::Error>> {
    const SERVER: &str = "let res = grpc.unary(method, req).await;";
    const CLIENT: &str = "self.inner.unary(req, path, codec).await";
    let code = std::fs::read_to_string(file)?;
    if !code.contains(CLIENT) || code.matches(SERVER).count() != code.matches(CLIENT).count() {
        return Err("tonic generates other code than build.rs expects".into());
    }
    let mut shared = String::new();
    let mut parts = Vec::from_iter(code.split(SERVER));
    let last = parts.pop().unwrap_or_default();
    for before in parts {
        let (kept, _) = before
            .rsplit_once("let codec = ")
            .ok_or("a method has no codec")?;
        shared += kept;
        shared += "let _ = (accept_compression_encodings, send_compression_encodings);
            let limits = [max_decoding_message_size, max_encoding_message_size];
            let res = crate::unary::serve(method, req, limits).await;";
    }
    let call = "crate::unary::call(&mut self.inner, req, path, codec).await";
    Ok(std::fs::write(file, (shared + last).replace(CLIENT, call))?)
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
