//! The HTTP client for servers other than the cluster.

use std::time::Duration;

pub(crate) fn client(timeout: Duration) -> reqwest::ClientBuilder {
    // This fails only if a provider is installed already.
    let _ = rustls::crypto::CryptoProvider::clone(&fleet_trust::provider()).install_default();
    reqwest::Client::builder()
        .user_agent(concat!("fleet/", env!("CARGO_PKG_VERSION")))
        .timeout(timeout)
}
