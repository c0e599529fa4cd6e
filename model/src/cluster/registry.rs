//! Image registries: logins and mirrors, for the whole cluster.

use std::sync::Arc;

use fleet_wire::{Wire, with};

use crate::{Rejection, rejection::Code};

pub const MAX_REGISTRIES: usize = 100;
pub const MAX_MIRRORS: usize = 10;

/// The maximum size of a user name with its password. Keys of cloud registries have 2 to 3 KiB.
pub const MAX_LOGIN_BYTES: usize = 32 << 10;

#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct Registry {
    /// The host and optional port, as [`server`] returns them.
    #[wire(1)]
    pub server: String,
    #[wire(2)]
    pub login: Option<Login>,
    /// Servers that are tried first, in order.
    #[wire(3)]
    pub mirrors: Vec<String>,
    /// Plain HTTP is allowed.
    #[wire(4, with = with::required)]
    pub insecure: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Login {
    #[wire(1)]
    pub username: String,
    /// Encrypted with the cluster key.
    #[wire(2)]
    pub sealed_password: Arc<[u8]>,
}

/// The name that image references use for a server: its host and optional port. As with
/// `docker login`, a scheme and a path are ignored.
///
/// # Errors
/// When the text names no host. The message does not quote a password in a URL.
pub fn server(text: &str) -> Result<String, Rejection> {
    let text = text.trim().to_ascii_lowercase();
    let rest = text.split_once("://").map_or(&*text, |(_, rest)| rest);
    if rest.contains('@') {
        return Err(Rejection::new(
            Code::InvalidName,
            "the name of a registry must not contain a login",
        )
        .hint("use --username, with the password on standard input"));
    }
    let server = rest.split('/').next().unwrap_or_default();
    let (host, port) = server.split_once(':').unwrap_or((server, "443"));
    let is_label = |label: &str| {
        label.starts_with(|c: char| c.is_ascii_alphanumeric())
            && label
                .bytes()
                .all(|b| b.is_ascii_alphanumeric() || b == b'-')
    };
    let is_port = !port.starts_with(['0', '+']) && port.parse::<u16>().is_ok();
    if host.len() > 253 || !host.split('.').all(is_label) || !is_port {
        let message = format!(
            "{:?} is not the name of a registry",
            format!("{server:.260}")
        );
        return Err(Rejection::new(Code::InvalidName, message)
            .hint("a host with an optional port, such as registry.example.org:5000"));
    }
    Ok(match server {
        "index.docker.io" | "registry-1.docker.io" => "docker.io",
        other => other,
    }
    .to_owned())
}
