//! Compiles every `.proto` under `fleet/` with protox, so that no `protoc` has to be installed.

use std::path::{Path, PathBuf};

use prost::Message as _;

/// The messages that contain secrets, each with the only field that its `Debug` shows.
const WITH_SECRETS: &[(&str, Option<&str>)] = &[
    ("internal.BuildOrders", None),
    ("internal.IngressOrder", Some("fence")),
    ("internal.LogForwarder", Some("protocol")),
    ("internal.ServedCertificate", Some("name")),
    ("internal.SignInRoute", Some("url")),
    ("internal.StoreKeysRequest", None),
    ("internal.TicketKey", Some("id")),
    ("internal.WebhookRequest", Some("app")),
    ("v1.AccessLink", Some("expires")),
    ("v1.AddCertificateRequest", Some("name")),
    ("v1.AddChannelRequest", Some("scope")),
    ("v1.AddChannelResponse", Some("channel")),
    ("v1.AddProviderRequest", Some("provider")),
    ("v1.AddRegistryRequest", Some("server")),
    ("v1.AddUserResponse", Some("name")),
    ("v1.BackupSource", Some("location")),
    ("v1.BucketKeys", Some("access_key_id")),
    ("v1.DnsProvider", Some("name")),
    ("v1.EnablePreviewsRequest", Some("app")),
    ("v1.ExchangeRequest", None),
    ("v1.ExportClusterKeyResponse", None),
    ("v1.GetConfigFileResponse", Some("id")),
    ("v1.GetGitResponse", Some("remote")),
    ("v1.IssuedToken", Some("token")),
    ("v1.LogCollector", Some("ca_pem")),
    ("v1.OpenDashboardResponse", Some("url")),
    ("v1.RedeemRequest", Some("name")),
    ("v1.ResourceCredentials", Some("host")),
    ("v1.RotateSecretResponse", Some("receipt")),
    ("v1.SetBucketResponse", Some("request")),
    ("v1.SetConfigFileRequest", Some("id")),
    ("v1.SetMailServerRequest", Some("from")),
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

    std::fs::write(
        out.join("redacted.rs"),
        String::from_iter(WITH_SECRETS.iter().map(redacted_debug)),
    )?;
    tonic_prost_build::configure()
        .bytes(".")
        .btree_map(".")
        .skip_debug(
            WITH_SECRETS
                .iter()
                .map(|(name, _)| format!(".fleet.{name}")),
        )
        .compile_fds(descriptors)?;
    for package in ["fleet.v1.rs", "fleet.internal.rs"] {
        share_transport(&out.join(package))?;
    }
    Ok(())
}

fn redacted_debug((message, field): &(&str, Option<&str>)) -> String {
    let path = message.replace('.', "::");
    let name = message.rsplit('.').next().unwrap_or_default();
    let field = field.map_or(String::new(), |field| {
        format!(".field({field:?}, &self.{field})")
    });
    format!(
        "impl std::fmt::Debug for crate::{path} {{
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {{
                f.debug_struct({name:?}){field}.finish_non_exhaustive()
            }}
        }}"
    )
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
