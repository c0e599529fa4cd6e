//! The cluster's PKI: certificate authorities, node certificates, join tokens and CA rotation.
//!
//! The state has no plaintext secrets. CA keys are encrypted with the cluster key, which is in a
//! file on every control node, and tokens are stored as digests.

use std::{collections::BTreeSet, sync::Arc};

use fleet_wire::{Wire, with};
use imbl::OrdMap;

use crate::{
    Time,
    cluster::node::Role,
    ids::{Digest, NodeId},
    time::Millis,
};

/// The PKI state of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct Trust {
    /// The sha256 of the operator's token; `None` until the cluster is initialised.
    #[wire(1)]
    pub operator: Option<Digest>,
    /// The authorities by number, which is the log index at which each was added. There are two
    /// during a rotation, otherwise one.
    #[wire(2, with = with::keyed)]
    pub authorities: OrdMap<u64, Authority>,
    #[wire(3)]
    pub rotation: Option<Rotation>,
    #[wire(4, with = with::keyed)]
    pub tokens: OrdMap<Arc<str>, Token>,
    #[wire(5, with = with::keyed)]
    pub node_certificates: OrdMap<NodeId, NodeCertificate>,
    /// After a rotation: the operator token, from which each control node writes its file.
    #[wire(6)]
    pub sealed_operator: Option<Arc<[u8]>>,
    /// The digest of the token before it, and the time until which that is valid.
    #[wire(7)]
    pub previous_operator: Option<(Digest, Time)>,
    /// The digest of the first token. Sticky cookies are signed with a key that is derived from it.
    #[wire(8)]
    pub first_operator: Option<Digest>,
    /// `None` until the cluster key is rotated.
    #[wire(9)]
    pub keys: Option<KeyChoice>,
    /// The names of control nodes that were removed while their disks had the current operator token
    /// and keys.
    #[wire(10)]
    pub removed_with_keys: BTreeSet<String>,
}

/// Selects, by id, among the keys in the file of each control node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub struct KeyChoice {
    #[wire(1)]
    pub sealing: u64,
    /// Set after a compromise. Otherwise derived secrets keep their key.
    #[wire(2)]
    pub deriving: Option<u64>,
    /// The log can have values under an older key up to this index.
    #[wire(3)]
    pub index: u64,
}

/// A certificate authority that signs node certificates.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Authority {
    /// Its certificate, in DER.
    #[wire(2)]
    pub certificate: Arc<[u8]>,
    /// Its key, encrypted with the cluster key.
    #[wire(3)]
    pub sealed_key: Arc<[u8]>,
    #[wire(4)]
    pub created: Time,
}

/// The replacement of one authority by another.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Rotation {
    #[wire(1)]
    pub stage: Stage,
    #[wire(2)]
    pub since: Time,
}

/// The stage of a rotation. Each ends when every live node has confirmed it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Wire)]
pub enum Stage {
    /// Nodes add the new authority to their trust store. The old one still signs.
    #[wire(1)]
    Dual,
    /// The new authority signs, and nodes get new certificates.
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

/// A join token.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Token {
    /// The sha256 of its secret.
    #[wire(2)]
    pub digest: Digest,
    /// The roles that a joining node may have.
    #[wire(3)]
    pub roles: BTreeSet<Role>,
    /// The remaining number of uses.
    #[wire(4)]
    pub uses: u32,
    /// In cluster time, so that the clock of a single machine cannot extend the token's lifetime.
    #[wire(5)]
    pub expires: Time,
    #[wire(6)]
    pub created: Time,
}

/// The certificate issued to a node, and the trust state that the node last confirmed.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct NodeCertificate {
    /// The digest of the public key in its newest certificate.
    #[wire(2)]
    pub key: Digest,
    #[wire(3)]
    pub expires: Time,
    /// The number of the authority that signed the certificate it last presented; 0 before the
    /// first.
    #[wire(4)]
    pub issuer: u64,
    /// The numbers of the authorities in its trust store.
    #[wire(5)]
    pub trusted_authorities: BTreeSet<u64>,
}

/// The default lifetime of a join token.
pub const TOKEN_TTL: Millis = Millis::seconds(15 * 60);

/// The maximum lifetime of a join token, so that a forgotten one does not stay valid.
pub const MAX_TOKEN_TTL: Millis = Millis::seconds(7 * 86_400);

pub const MAX_TOKEN_USES: u32 = 1000;

/// The maximum number of stored tokens, including expired ones.
pub const MAX_TOKENS: usize = 1000;

/// The maximum size of [`Trust::removed_with_keys`]. One rotation covers further nodes too.
pub const MAX_REMOVED_WITH_KEYS: usize = 100;

/// How long an expired token is still listed.
pub const TOKEN_RETENTION: Millis = Millis::seconds(86_400);

impl Trust {
    /// Returns the digests of the valid operator tokens, each with its expiry.
    pub fn operator_tokens(&self, now: Time) -> impl Iterator<Item = (&Digest, Option<Time>)> {
        let previous = self
            .previous_operator
            .iter()
            .filter(move |(_, until)| now < *until);
        let current = self.operator.iter().map(|digest| (digest, None));
        current.chain(previous.map(|(digest, until)| (digest, Some(*until))))
    }

    /// Returns the authority that currently signs, with its number.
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
}
