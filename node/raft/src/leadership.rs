//! What this node knows about the leader.

use std::sync::atomic::AtomicU64;
use std::time::Duration;

use tokio::sync::{Mutex, watch};
use tokio::time::Instant;

/// A control node and its address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    pub id: u64,
    /// host:port of its gRPC server.
    pub address: String,
}

/// The leader, as far as this node knows.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Leadership {
    /// The term this node is in.
    pub term: u64,
    /// The leader of that term, once known.
    pub leader: Option<Peer>,
    /// Whether this node is the leader. A new leader has not yet committed an entry of its term, so
    /// call `read_barrier` before acting on the state.
    pub is_self: bool,
}

/// The state that all append streams from leaders share.
#[derive(Debug, Default)]
pub(super) struct LeaderContact {
    /// The number of streams that have ended. If one ends during a probe, the probe is repeated.
    pub(super) ended_streams: AtomicU64,
    /// Locked while the leader's port is probed, after a stream has ended, to find out whether the
    /// leader's process has died. All streams of a leader end at the same time, and one probe is
    /// enough.
    pub(super) probing: Mutex<()>,
    /// The leader's id and the time of its last append, unless a stream has broken since.
    pub(super) last_append: watch::Sender<Option<(u64, Instant)>>,
}

impl LeaderContact {
    /// The time since `leader` sent entries or a heartbeat. `Duration::MAX` if `last_append` is
    /// empty or from another node.
    pub(super) fn silence(&self, leader: u64) -> Duration {
        let last_append = self
            .last_append
            .borrow()
            .filter(|(from, _)| *from == leader);
        last_append.map_or(Duration::MAX, |(_, at)| at.elapsed())
    }
}
