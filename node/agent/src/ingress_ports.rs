//! Opens and closes the sockets that the supervisor passes to the ingress.

use anyhow::Context as _;
use fleet_local::config::Settings;
use fleet_supervisor::Client;

/// The names by which the ingress finds them.
const HTTP: [&str; 2] = ["http", "http6"];
const HTTPS: [&str; 2] = ["https", "https6"];

/// Returns the names of the open sockets.
pub(super) async fn open(supervisor: &Client, settings: &Settings) -> anyhow::Result<Vec<String>> {
    let mut names = Vec::new();
    for ([name, of_ipv6], address, hint) in [
        (HTTP, Some(settings.http_listen), ""),
        (
            HTTPS,
            settings.https_listen,
            " (https_listen = \"off\" disables HTTPS)",
        ),
    ] {
        let Some(address) = address else { continue };
        let bound = supervisor.listen(name, address).await;
        bound.with_context(|| format!("failed listening on {address}{hint}"))?;
        names.push(name.to_owned());
        if let Some(address) = settings.ipv6_address(address) {
            match supervisor.listen(of_ipv6, address).await {
                Ok(_) => names.push(of_ipv6.to_owned()),
                // The kernel may lack IPv6.
                Err(error) => tracing::warn!(%address, %error, "the ingress serves only IPv4"),
            }
        }
    }
    Ok(names)
}

/// Closes the sockets that are no longer served, so that their clients are refused instead of waiting.
pub(super) async fn close_others(supervisor: &Client, served: &[String]) {
    for name in HTTP.into_iter().chain(HTTPS) {
        if !served.iter().any(|it| it == name)
            && let Err(error) = supervisor.close_listener(name).await
        {
            tracing::warn!(%error, name, "cannot close a port of the ingress");
        }
    }
}
