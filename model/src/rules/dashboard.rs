//! Where the dashboard is, and which clients reach it.

use crate::{State, builtin::SELF_SIGNED, cluster::format::FormatLevel, network::Network};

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
        None if state.format < FormatLevel::V3 || state.was_upgraded() => Vec::new(),
        None => ["0.0.0.0/0", "::/0"]
            .iter()
            .flat_map(|it| it.parse())
            .collect(),
    }
}

/// Whether an ingress has a certificate for the host that is not self-signed.
#[must_use]
pub fn has_certificate(state: &State) -> bool {
    let provided = state
        .certificates
        .values()
        .filter(|it| *it.name != *SELF_SIGNED);
    provided
        .filter_map(|it| it.issued.as_ref())
        .any(|it| it.covers(&host(&state.cluster.domain)))
}
