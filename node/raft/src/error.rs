//! The errors of this crate.

use std::io;
use std::path::PathBuf;

use super::leadership::Peer;

/// The store cannot be opened, or it is unsafe to open it.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The directory holds no store although this node id was in use before. Starting empty under
    /// an old id could elect two leaders.
    #[error(
        "{dir} holds no log of node {node_id}: the disk was wiped or replaced; join again as a new node"
    )]
    Wiped { dir: PathBuf, node_id: u64 },
    /// The store belongs to another node or cluster.
    #[error(
        "{dir} belongs to node {found_node} of cluster {found_cluster}, not to node {node_id} of cluster {cluster_id}"
    )]
    Foreign {
        dir: PathBuf,
        found_cluster: String,
        found_node: u64,
        cluster_id: String,
        node_id: u64,
    },
    /// The log has lost entries or a vote that were durable.
    #[error(
        "the log in {dir} has lost data: it ends at index {last_index} (term {term}), but index {durable_index} (term {durable_term}) was durable"
    )]
    LostTail {
        dir: PathBuf,
        last_index: u64,
        term: u64,
        durable_index: u64,
        durable_term: u64,
    },
    /// A new log cannot be created, because a store already exists.
    #[error("{dir} already holds the log of node {node_id} of cluster {cluster_id}")]
    NotEmpty {
        dir: PathBuf,
        cluster_id: String,
        node_id: u64,
    },
    #[error("the store in {dir} is damaged or was written by a newer version: {what}")]
    Corrupt {
        dir: PathBuf,
        /// What was being read, and how it failed.
        what: String,
    },
    /// The snapshot the log starts from is damaged or missing.
    #[error("no usable snapshot in {dir}, and the log before index {purged} is gone: {what}")]
    NoSnapshot {
        dir: PathBuf,
        /// The last purged index.
        purged: u64,
        /// Why the newest snapshot cannot be used.
        what: String,
    },
    /// The store is damaged, and so is its durable mark (the file that records the highest durable
    /// index and term). The node's last term is therefore unknown.
    #[error(
        "{0}; it cannot be repaired, because the record of its last durable index is damaged too: run `fleet node leave --force` and join again"
    )]
    Unrepairable(Box<OpenError>),
    /// There is no state to recover from.
    #[error(
        "{dir} holds no usable state: {what}; recover on another control node or restore a backup"
    )]
    NothingIntact { dir: PathBuf, what: String },
    /// The timers or limits are inconsistent.
    #[error("invalid consensus options: {0}")]
    Options(String),
    #[error("cannot open the store in {dir}")]
    Io {
        dir: PathBuf,
        #[source]
        source: io::Error,
    },
    /// openraft refused to start with the stored data.
    #[error("cannot start Raft: {0}")]
    Start(String),
}

/// A proposal was not applied, or its outcome is unknown.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// No leader with a quorum was found. The proposal was definitely not applied and never will be.
    #[error("no leader with a quorum: {reason}")]
    Unavailable { reason: String },
    /// The proposal may have been applied, or may be applied later. Retry with the same request id,
    /// so that the state machine ignores the duplicate.
    #[error("outcome unknown: {reason}")]
    Unknown { reason: String },
    /// The proposal is larger than [`super::MAX_PROPOSAL_BYTES`]. It was not applied.
    #[error("proposal of {size} bytes, at most {limit} are allowed")]
    TooLarge { size: usize, limit: usize },
}

/// A linearizable read could not be confirmed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// No leader could confirm the read with a quorum, or this node lags too far behind it.
    #[error("cannot confirm the read: {reason}")]
    Unavailable { reason: String },
}

/// A change of the membership or of the leader was refused or did not finish.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// Only the leader changes members.
    #[error("this node is not the leader")]
    NotLeader {
        /// The leader, if this node knows it.
        leader: Option<Peer>,
    },
    #[error("another membership change is in progress, or the leader is new; try again")]
    InProgress,
    #[error("node {id} is not a member or, as the next leader, not a voter")]
    UnknownNode { id: u64 },
    /// The id is known at another address. Ids are never reused.
    #[error("node {id} is already a member at {address}")]
    IdInUse { id: u64, address: String },
    /// The node is too far behind to become a voter or the leader.
    #[error("node {id} lags {behind} entries behind")]
    Lagging {
        id: u64,
        /// The number of entries that it has not stored yet.
        behind: u64,
    },
    /// The change would leave no voter.
    #[error("a cluster needs at least one voter")]
    NoVoters,
    /// The change was not confirmed; it may still happen.
    #[error("outcome unknown: {reason}")]
    Unknown { reason: String },
    #[error("this node already has a log: a cluster can only be created on an empty node")]
    AlreadyBootstrapped,
    /// Consensus has stopped on this node.
    #[error("consensus stopped: {0}")]
    Stopped(String),
}

/// The reason why Raft stopped permanently. The process must exit.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("consensus stopped: {0}")]
pub struct FailedReason(pub String);
