//! Whom the cluster trusts: its authorities, what their certificates were given for, join tokens,
//! and how far a rotation is.
//!
//! Secrets are not here. Keys of authorities are sealed by a key that lies in a file of every
//! control node; of tokens there are digests.

use std::{collections::BTreeSet, sync::Arc};

use fleet_wire::{Wire, with};
use imbl::OrdMap;

use crate::{
    State, Time,
    ids::{Digest, NodeId},
    node::{Lease, Role},
    time::Millis,
};

/// Part of the state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct Trust {
    /// The sha256 of the operator's token; `None` until the cluster is made.
    #[wire(1)]
    pub operator: Option<Digest>,
    /// By number, which is the log index they came with. One; two while one replaces the other.
    #[wire(2, with = with::keyed)]
    pub authorities: OrdMap<u64, Authority>,
    #[wire(3)]
    pub rotation: Option<Rotation>,
    #[wire(4, with = with::keyed)]
    pub tokens: OrdMap<Arc<str>, Token>,
    /// What each node was given.
    #[wire(5, with = with::keyed)]
    pub node_certificates: OrdMap<NodeId, NodeCertificate>,
}

/// An authority whose nodes are believed.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Authority {
    /// Its certificate, DER.
    #[wire(2)]
    pub certificate: Arc<[u8]>,
    /// Its key, sealed by the cluster's key.
    #[wire(3)]
    pub sealed_key: Arc<[u8]>,
    #[wire(4)]
    pub created: Time,
}

/// One authority replaces another.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Rotation {
    #[wire(1)]
    pub stage: Stage,
    #[wire(2)]
    pub since: Time,
}

/// How far a rotation is. Each stage ends when every live node has gone along.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Wire)]
pub enum Stage {
    /// Nodes learn to believe the new authority; the old one still signs.
    #[wire(1)]
    Dual,
    /// The new one signs; nodes get new certificates.
    #[wire(2)]
    Reissue,
}

impl Stage {
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Dual => "dual",
            Self::Reissue => "reissue",
        }
    }
}

/// Lets machines in.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Token {
    /// The sha256 of its secret.
    #[wire(2)]
    pub digest: Digest,
    /// What a machine may become with it.
    #[wire(3)]
    pub roles: BTreeSet<Role>,
    /// How many machines it still lets in.
    #[wire(4)]
    pub uses: u32,
    /// By committed time: no clock of one machine makes it live longer.
    #[wire(5)]
    pub expires: Time,
    #[wire(6)]
    pub created: Time,
}

/// What a node was given, and says of itself.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct NodeCertificate {
    /// Of the key that its newest certificate is for.
    #[wire(2)]
    pub key: Digest,
    #[wire(3)]
    pub expires: Time,
    /// The number of the authority that signed what it last showed; 0 until it showed something.
    #[wire(4)]
    pub issuer: u64,
    /// The numbers of the authorities that it believes.
    #[wire(5)]
    pub trusted_authorities: BTreeSet<u64>,
}

/// Fifteen minutes are enough to walk to another machine.
pub const TOKEN_TTL: Millis = Millis::seconds(15 * 60);

/// A token that lives longer than a week is forgotten by people before it is by the cluster.
pub const MAX_TOKEN_TTL: Millis = Millis::seconds(7 * 86_400);

pub const MAX_TOKEN_USES: u32 = 1000;

/// Tokens that are listed at once, usable or not.
pub const MAX_TOKENS: usize = 1000;

/// How long a token that cannot be used any more is still listed.
pub const TOKEN_RETENTION: Millis = Millis::seconds(86_400);

impl Trust {
    /// The authority that signs now, with its number.
    #[must_use]
    pub fn signing(&self) -> Option<(u64, &Authority)> {
        let dual = self
            .rotation
            .as_ref()
            .is_some_and(|rotation| rotation.stage == Stage::Dual);
        let signing = if dual {
            self.authorities.get_min()
        } else {
            self.authorities.get_max()
        };
        signing.map(|(number, authority)| (*number, authority))
    }

    /// The number of an authority by its certificate.
    #[must_use]
    pub fn number_of(&self, certificate: &[u8]) -> Option<u64> {
        let same = |(_, authority): &(&u64, &Authority)| *authority.certificate == *certificate;
        self.authorities
            .iter()
            .find(same)
            .map(|(number, _)| *number)
    }
}

impl State {
    /// Whether a certificate of this node counts. One of a node that this state has not reached yet
    /// does: whoever lags behind must not shut out those who are ahead.
    #[must_use]
    pub fn may_call(&self, node: NodeId) -> bool {
        self.nodes.contains_key(&node) || node.0 > self.index
    }

    /// Whether the owner of `key` may replace an expired certificate of `node`. Keys that the node
    /// has replaced since do not count.
    #[must_use]
    pub fn may_renew_expired(&self, node: NodeId, key: &Digest) -> bool {
        let held = self.trust.node_certificates.get(&node);
        held.is_some_and(|held| held.key == *key)
    }

    /// The live nodes that a rotation waits for, by id; nobody without one.
    #[must_use]
    pub fn rotation_awaits(&self) -> Vec<NodeId> {
        let Some(rotation) = &self.trust.rotation else {
            return Vec::new();
        };
        let Some((newest, _)) = self.trust.authorities.get_max() else {
            return Vec::new();
        };
        let done = |held: &NodeCertificate| match rotation.stage {
            Stage::Dual => held.trusted_authorities.contains(newest),
            Stage::Reissue => held.issuer == *newest,
        };
        self.nodes
            .values()
            .filter(|node| node.lease != Lease::Lost)
            .map(|node| node.id)
            .filter(|id| !self.trust.node_certificates.get(id).is_some_and(done))
            .collect()
    }
}
