//! Converts between the protobuf messages and the types of openraft.
//!
//! Decoding requires complete messages. An unreadable vote is an error and never "no vote", because
//! a node that forgets its vote can vote twice in one term.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{BufMut, Bytes, BytesMut};
use fleet_proto::internal as proto;
use openraft::impls::BasicNode;
use openraft::vote::{RaftLeaderId, RaftVote};
use prost::Message;
use proto::raft_entry::Content;

use super::types::{
    Entry, LeaderId, LogId, Membership, Payload, Proposal, SnapshotMeta, StoredMembership, Vote,
};

/// The first byte of every value in the node's Raft database: the version of its format.
const VERSION: u8 = 1;

/// A stored value or a message cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DecodeError {
    #[error("empty value")]
    Empty,
    #[error("the value has version {0}, but this fleetd reads only version {VERSION}")]
    Version(u8),
    #[error("malformed message: {0}")]
    Malformed(String),
    #[error("{message} without {field}")]
    Missing {
        message: &'static str,
        field: &'static str,
    },
    /// A membership whose voters are not among its nodes, or with an empty set of voters.
    #[error("inconsistent membership: {0}")]
    Membership(String),
}

impl From<DecodeError> for std::io::Error {
    fn from(error: DecodeError) -> Self {
        std::io::Error::new(std::io::ErrorKind::InvalidData, error)
    }
}

/// Returns a field that the message must contain.
pub(super) fn required<T>(
    value: Option<T>,
    message: &'static str,
    field: &'static str,
) -> Result<T, DecodeError> {
    value.ok_or(DecodeError::Missing { message, field })
}

/// Encodes a value for the database: version byte, then the message.
pub(super) fn to_value(message: &impl Message) -> Bytes {
    let mut out = BytesMut::with_capacity(1 + message.encoded_len());
    out.put_u8(VERSION);
    // Cannot fail: the buffer grows.
    let _ = message.encode(&mut out);
    out.freeze()
}

pub(super) fn from_value<M: Message + Default>(mut value: Bytes) -> Result<M, DecodeError> {
    if value.is_empty() {
        return Err(DecodeError::Empty);
    }
    let version = value[0];
    if version != VERSION {
        return Err(DecodeError::Version(version));
    }
    let body = value.split_off(1);
    M::decode(body).map_err(|error| DecodeError::Malformed(error.to_string()))
}

pub(super) fn entry_from_value(value: Bytes) -> Result<Entry, DecodeError> {
    entry_from_proto(from_value(value)?)
}

// === vote ===

pub(super) fn vote_to_proto(vote: &Vote) -> proto::RaftVote {
    proto::RaftVote {
        term: vote.leader_id().term(),
        node_id: *vote.leader_id().node_id(),
        committed: vote.is_committed(),
    }
}

pub(super) fn vote_from_proto(vote: &proto::RaftVote) -> Vote {
    Vote::from_leader_id(LeaderId::new(vote.term, vote.node_id), vote.committed)
}

/// Decodes a vote that the message must contain.
pub(super) fn vote_required(
    vote: Option<&proto::RaftVote>,
    message: &'static str,
) -> Result<Vote, DecodeError> {
    required(vote, message, "vote").map(vote_from_proto)
}

// === log id ===

pub(super) fn log_id_to_proto(id: &LogId) -> proto::RaftLogId {
    let leader = id.committed_leader_id();
    proto::RaftLogId {
        term: leader.term(),
        node_id: *leader.node_id(),
        index: id.index(),
    }
}

pub(super) fn log_id_from_proto(id: &proto::RaftLogId) -> LogId {
    LogId::new(LeaderId::new(id.term, id.node_id), id.index)
}

// === membership ===

pub(super) fn membership_to_proto(membership: &Membership) -> proto::RaftMembership {
    proto::RaftMembership {
        configs: membership
            .get_joint_config()
            .iter()
            .map(|voters| proto::RaftVoters {
                node_ids: voters.iter().copied().collect(),
            })
            .collect(),
        nodes: membership
            .nodes()
            .map(|(id, node)| {
                (
                    *id,
                    proto::RaftMember {
                        address: node.addr.clone(),
                    },
                )
            })
            .collect(),
    }
}

pub(super) fn membership_from_proto(
    membership: proto::RaftMembership,
) -> Result<Membership, DecodeError> {
    let configs: Vec<BTreeSet<u64>> = membership
        .configs
        .into_iter()
        .map(|voters| voters.node_ids.into_iter().collect())
        .collect();
    let nodes: BTreeMap<u64, BasicNode> = membership
        .nodes
        .into_iter()
        .map(|(id, member)| (id, BasicNode::new(member.address)))
        .collect();
    Membership::new(configs, nodes).map_err(|error| DecodeError::Membership(error.to_string()))
}

pub(super) fn stored_membership_to_proto(
    membership: &StoredMembership,
) -> proto::RaftStoredMembership {
    proto::RaftStoredMembership {
        log_id: membership.log_id().as_ref().map(log_id_to_proto),
        membership: Some(membership_to_proto(membership.membership())),
    }
}

pub(super) fn stored_membership_from_proto(
    membership: proto::RaftStoredMembership,
) -> Result<StoredMembership, DecodeError> {
    let log_id = membership.log_id.as_ref().map(log_id_from_proto);
    let membership = required(membership.membership, "RaftStoredMembership", "membership")?;
    Ok(StoredMembership::new(
        log_id,
        membership_from_proto(membership)?,
    ))
}

// === entry ===

pub(super) fn entry_to_proto(entry: &Entry) -> proto::RaftEntry {
    let content = match &entry.payload {
        Payload::Blank => Content::Blank(proto::RaftBlank {}),
        Payload::Normal(proposal) => Content::Proposal(proto::RaftProposal {
            time_ms: proposal.time_ms,
            payload: proposal.payload.clone(),
        }),
        Payload::Membership(membership) => Content::Membership(membership_to_proto(membership)),
    };
    proto::RaftEntry {
        log_id: Some(log_id_to_proto(&entry.log_id)),
        content: Some(content),
    }
}

pub(super) fn entry_from_proto(entry: proto::RaftEntry) -> Result<Entry, DecodeError> {
    let log_id = log_id_from_proto(&required(entry.log_id, "RaftEntry", "log_id")?);
    let payload = match required(entry.content, "RaftEntry", "content")? {
        Content::Blank(_) => Payload::Blank,
        Content::Proposal(proposal) => Payload::Normal(Proposal {
            time_ms: proposal.time_ms,
            payload: proposal.payload,
        }),
        Content::Membership(membership) => Payload::Membership(membership_from_proto(membership)?),
    };
    Ok(Entry { log_id, payload })
}

// === snapshot ===

pub(super) fn header_to_proto(cluster_id: &str, meta: &SnapshotMeta) -> proto::RaftSnapshotHeader {
    proto::RaftSnapshotHeader {
        cluster_id: cluster_id.to_owned(),
        last_log_id: meta.last_log_id.as_ref().map(log_id_to_proto),
        membership: Some(stored_membership_to_proto(&meta.last_membership)),
    }
}

pub(super) fn header_from_proto(
    header: proto::RaftSnapshotHeader,
) -> Result<SnapshotMeta, DecodeError> {
    let last_log_id = required(header.last_log_id, "RaftSnapshotHeader", "last_log_id")?;
    let membership = required(header.membership, "RaftSnapshotHeader", "membership")?;
    Ok(SnapshotMeta {
        last_log_id: Some(log_id_from_proto(&last_log_id)),
        last_membership: stored_membership_from_proto(membership)?,
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn log_id(term: u64, node: u64, index: u64) -> LogId {
        LogId::new(LeaderId::new(term, node), index)
    }

    #[test]
    fn entries_round_trip() {
        let nodes = BTreeMap::from([(1, BasicNode::new("a:1")), (2, BasicNode::new("b:2"))]);
        let joint = vec![BTreeSet::from([1]), BTreeSet::from([1, 2])];
        let contents = [
            Payload::Blank,
            Payload::Normal(Proposal {
                time_ms: 7,
                payload: Bytes::from_static(b"x"),
            }),
            Payload::Normal(Proposal {
                time_ms: 0,
                payload: Bytes::new(),
            }),
            Payload::Membership(Membership::new(joint, nodes).unwrap()),
        ];
        for payload in contents {
            let entry = Entry {
                log_id: log_id(3, 2, 9),
                payload,
            };
            let value = to_value(&entry_to_proto(&entry));
            assert_eq!(entry_from_proto(from_value(value).unwrap()).unwrap(), entry);
        }
    }

    #[test]
    fn votes_round_trip() {
        for committed in [false, true] {
            let vote = Vote::from_leader_id(LeaderId::new(4, 3), committed);
            let value = to_value(&vote_to_proto(&vote));
            let read: proto::RaftVote = from_value(value).unwrap();
            assert_eq!(vote_from_proto(&read), vote);
        }
    }

    #[test]
    fn invalid_values_are_errors_and_not_defaults() {
        let decode = |bytes: &'static [u8]| from_value::<proto::RaftVote>(bytes.into());
        assert_eq!(decode(b""), Err(DecodeError::Empty));
        assert_eq!(decode(b"\x02"), Err(DecodeError::Version(2)));
        assert!(matches!(
            decode(b"\x01\xff\xff"),
            Err(DecodeError::Malformed(_))
        ));
        assert_eq!(
            entry_from_proto(proto::RaftEntry::default()),
            Err(DecodeError::Missing {
                message: "RaftEntry",
                field: "log_id"
            })
        );
        let bare = proto::RaftEntry {
            log_id: Some(Default::default()),
            content: None,
        };
        assert_eq!(
            entry_from_proto(bare),
            Err(DecodeError::Missing {
                message: "RaftEntry",
                field: "content"
            })
        );
    }

    #[test]
    fn a_voter_without_an_address_is_refused() {
        let membership = proto::RaftMembership {
            configs: vec![proto::RaftVoters { node_ids: vec![1] }],
            nodes: BTreeMap::new(),
        };
        assert!(matches!(
            membership_from_proto(membership),
            Err(DecodeError::Membership(_))
        ));
    }
}
