//! Faults of this replica's own data.

/// What is wrong with this replica.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// The store was rebuilt and may lack acknowledged entries.
    #[error(
        "the raft log was damaged ({reason}); waiting for the missing entries from a leader. If none is \
         elected although all control nodes run this version, use `fleet cluster recover --from \
         this-node` on the node with the longest log"
    )]
    LogDamaged { reason: String },
    /// Replicas differ and no majority agrees, so it is unknown which one is wrong.
    #[error(
        "the state at entry {index} differs from that of node {node}, and no majority of the voters \
         agrees; start the missing voters, or remove the node whose state is wrong"
    )]
    DivergedWithoutMajority {
        index: u64,
        /// A voter with another state.
        node: u64,
    },
    /// A majority of the voters has another state.
    #[error("the state at entry {index} differs from that of the majority; fetching a snapshot")]
    Diverged { index: u64 },
    /// A snapshot of the majority is on disk. The process must restart to load it.
    #[error(
        "the state at entry {index} differs from that of the majority; restarting with a snapshot of node {node}"
    )]
    SnapshotAwaitsRestart {
        index: u64,
        /// The source of the snapshot.
        node: u64,
    },
}
