//! Requests to URLs that users have chosen. They follow no redirect and use no proxy.

use std::{
    net::{IpAddr, SocketAddr},
    sync::LazyLock,
    time::Duration,
};

use fleet_model::State;
use fleet_model::traffic::addresses::is_private;
use fleet_trust::web_client_config;
use reqwest::{Client, ClientBuilder, Url, header::HeaderMap};
use rustls::ClientConfig;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_URL_BYTES: usize = 2048;

pub(crate) fn builder() -> Result<ClientBuilder, String> {
    static TLS: LazyLock<Result<ClientConfig, String>> = LazyLock::new(|| {
        let roots = rustls_native_certs::load_native_certs().certs;
        web_client_config(roots).map_err(|error| error.to_string())
    });
    TLS.clone().map(builder_with)
}

pub(crate) fn builder_with(tls: ClientConfig) -> ClientBuilder {
    Client::builder()
        .tls_backend_preconfigured(tls)
        .user_agent(concat!("fleet/", env!("CARGO_PKG_VERSION")))
        .redirect(reqwest::redirect::Policy::none())
        .timeout(TIMEOUT)
        .no_proxy()
}

/// Returns a client that can reach any address.
pub(crate) fn client() -> Result<&'static Client, String> {
    static CLIENT: LazyLock<Result<Client, String>> =
        LazyLock::new(|| builder()?.build().map_err(describe));
    Ok(CLIENT.as_ref()?)
}

/// Returns a client that connects only to the addresses that were checked.
pub(crate) async fn public_client(state: &State, url: &Url) -> Result<Client, String> {
    let addresses = public_addresses(state, url).await?;
    let host = url.host_str().unwrap_or_default();
    builder()?
        .resolve_to_addrs(host, &addresses)
        .build()
        .map_err(describe)
}

/// Resolves the host of `url`. Fails if it has a private address, or that of a node.
pub(crate) async fn public_addresses(state: &State, url: &Url) -> Result<Vec<SocketAddr>, String> {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    let found = tokio::net::lookup_host((host, 0)).await;
    let found: Vec<_> = found
        .map_err(|error| format!("cannot resolve {host}: {error}"))?
        .collect();
    let is_node = |ip: IpAddr| {
        let mut hosts = state
            .nodes
            .values()
            .map(|node| node.host().trim_matches(['[', ']']));
        hosts.any(|node| node == host || node.parse() == Ok(ip))
    };
    match found
        .iter()
        .map(|it| it.ip().to_canonical())
        .any(|ip| is_private(ip) || is_node(ip))
    {
        true => Err(format!(
            "{host} has a private address, which needs the role admin on *"
        )),
        false => Ok(found),
    }
}

/// The error does not repeat the URL, which can be a secret.
pub(crate) fn parse(text: &str) -> Result<Url, String> {
    if text.len() > MAX_URL_BYTES {
        return Err(format!("a URL has at most {MAX_URL_BYTES} bytes"));
    }
    let url = Url::parse(text).ok().filter(Url::has_host);
    url.ok_or_else(|| "the URL needs a scheme and a host, as in https://example.org".to_owned())
}

/// Returns the pause that a response asks for in seconds.
pub(crate) fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let seconds = headers.get("retry-after")?.to_str().ok()?.parse().ok()?;
    Duration::try_from_secs_f64(seconds).ok()
}

/// Returns the root cause, without the URL.
pub(crate) fn describe(error: reqwest::Error) -> String {
    anyhow::Error::new(error.without_url())
        .root_cause()
        .to_string()
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_public_addresses_are_not_private() {
        let is_private = |text: &str| text.parse().map(super::is_private);
        for text in [
            "0.0.0.0",
            "127.0.0.2",
            "10.1.1.1",
            "169.254.0.1",
            "100.100.0.1",
            "::1",
            "fd00::1",
            "fe80::1",
            "64:ff9b::a00:1",
        ] {
            assert_eq!(is_private(text), Ok(true), "{text}");
        }
        for text in ["192.0.2.1", "100.128.0.1", "2001:db8::1"] {
            assert_eq!(is_private(text), Ok(false), "{text}");
        }
    }
}
