//! The secrets of tokens and invitations.

use fleet_model::{State, cluster::node::Role, ids::Digest};
use fleet_trust::{ClusterKey, hex};

use super::authority::{digest, fingerprints};

/// Lets scanners recognise a token in a repository. An operator token has it after a rotation.
pub(crate) const PREFIX: &str = "fleet_";

pub(crate) struct Secret(pub(crate) String);

impl Secret {
    /// The same `request` gives the same secret on every node. A retry can therefore return it,
    /// although the state has only its digest.
    pub(crate) fn derive(key: &ClusterKey, request: &str) -> Self {
        Self(PREFIX.to_owned() + &hex(&key.derive(&format!("fleet token {request}"))))
    }

    pub(crate) fn random() -> Self {
        Self(PREFIX.to_owned() + &hex(&rand::random::<[u8; 32]>()))
    }

    pub(crate) fn digest(&self) -> Digest {
        digest(self.0.as_bytes())
    }

    /// Returns all that `fleet login` needs, as one word.
    pub(crate) fn invitation(&self, state: &State) -> String {
        let authorities: Vec<_> = fingerprints(state).map(|(_, it)| it.to_string()).collect();
        format!(
            "fleet://{}@{}/{}",
            self.0,
            addresses(state).join(","),
            authorities.join(",")
        )
    }
}

pub(crate) fn addresses(state: &State) -> Vec<String> {
    state
        .nodes_with(Role::Control)
        .map(|node| node.address.clone())
        .collect()
}
