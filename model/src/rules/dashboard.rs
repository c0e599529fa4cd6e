//! Where the dashboard is, and which clients reach it.

use crate::{State, builtin::SELF_SIGNED, network::Network, traffic::certificate::Certificate};

#[must_use]
pub fn host(domain: &str) -> String {
    format!("dashboard.{domain}")
}

/// An upgraded cluster starts with none, because its operator may rely on a firewall in front of the
/// API port.
#[must_use]
pub fn networks(state: &State) -> Vec<Network> {
    match &state.team.dashboard {
        Some(settings) => settings.networks.clone(),
        None if state.was_upgraded() => Vec::new(),
        None => ["0.0.0.0/0", "::/0"]
            .iter()
            .flat_map(|it| it.parse())
            .collect(),
    }
}

/// Whether an ingress has a certificate for the host that is not self-signed.
#[must_use]
pub fn has_certificate(state: &State) -> bool {
    covering(state, &host(&state.cluster.domain)).is_some()
}

/// Returns the certificates of the dashboard and of the sign-in pages.
pub fn certificates(state: &State) -> impl Iterator<Item = &Certificate> {
    let providers = state.team.providers.values();
    let pages = providers.filter_map(|it| covering(state, it.cluster_host()));
    pages.chain(covering(state, &host(&state.cluster.domain)))
}

/// For a host without an app, an ingress takes the first certificate that covers it.
fn covering<'a>(state: &'a State, host: &str) -> Option<&'a Certificate> {
    let mut all = state.certificates.values();
    all.find(|it| *it.name != *SELF_SIGNED && it.issued.as_ref().is_some_and(|it| it.covers(host)))
}
