//! Decides whether a Raft member keeps up with the leader's log.

use std::collections::BTreeMap;

use super::GRACE;
use crate::{ids::NodeId, time::Millis};

/// A member that makes progress may be this many entries behind. It equals the number of entries
/// between two Raft snapshots.
const MAX_LAG: u64 = 10_000;

/// Replication to one member, as the leader sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Follower {
    /// Time since its last response; `None` if it has not responded to this leader.
    pub silent_for: Option<Millis>,
    /// The index up to which its log matches that of the leader.
    pub matched: u64,
    /// Entries that it lacks.
    pub entries_behind: u64,
}

/// Why a member does not keep up.
pub(super) enum Lag {
    /// It has not responded for [`GRACE`], or never to this leader.
    Silent,
    /// It responds, but lacks entries and has made no progress for [`GRACE`].
    Stalled,
    /// It is more than [`MAX_LAG`] entries behind.
    Slow,
}

/// For each member that lacks entries: its matched index, and when that was first seen.
#[derive(Debug, Default)]
pub(super) struct Progress(BTreeMap<NodeId, (u64, Millis)>);

impl Progress {
    /// Returns why a member does not keep up, and for how long (0 if unknown).
    pub(super) fn check(
        &mut self,
        node: NodeId,
        follower: Follower,
        now: Millis,
    ) -> Option<(Lag, Millis)> {
        let mut stalled = Millis(0);
        let previous = self.0.remove(&node);
        if follower.entries_behind > 0 {
            let unchanged = previous.filter(|(matched, _)| *matched == follower.matched);
            let since = unchanged.map_or(now, |(_, since)| since);
            self.0.insert(node, (follower.matched, since));
            stalled = Millis(now.0.saturating_sub(since.0));
        }
        match follower.silent_for {
            None => Some((Lag::Silent, Millis(0))),
            Some(silent) if silent >= GRACE => Some((Lag::Silent, silent)),
            _ if stalled >= GRACE => Some((Lag::Stalled, stalled)),
            _ => (follower.entries_behind > MAX_LAG).then_some((Lag::Slow, Millis(0))),
        }
    }
}
