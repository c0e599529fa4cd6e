//! The type configuration of openraft. These types are never serialised directly: see
//! [`super::codec`].

use std::fmt;

use bytes::Bytes;
use openraft::impls::BasicNode;

openraft::declare_raft_types!(
    /// Configures openraft with opaque proposals, opaque responses and `u64` node ids.
    pub(crate) TypeConfig:
        D = Proposal,
        R = Bytes,
);

pub(crate) type Entry = openraft::type_config::alias::EntryOf<TypeConfig>;
pub(crate) type LeaderId = openraft::type_config::alias::LeaderIdOf<TypeConfig>;
pub(crate) type LogId = openraft::type_config::alias::LogIdOf<TypeConfig>;
pub(crate) type Membership = openraft::Membership<u64, BasicNode>;
pub(crate) type Payload = openraft::EntryPayload<Proposal, Membership>;
pub(crate) type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<TypeConfig>;
pub(crate) type StoredMembership = openraft::type_config::alias::StoredMembershipOf<TypeConfig>;
pub(crate) type Vote = openraft::type_config::alias::VoteOf<TypeConfig>;

/// A client's proposal with the leader's timestamp.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Proposal {
    /// Milliseconds since 1970, at the leader that accepted it.
    pub time_ms: u64,
    pub payload: Bytes,
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes at {} ms", self.payload.len(), self.time_ms)
    }
}
