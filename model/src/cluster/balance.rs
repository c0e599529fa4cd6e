//! Rebalancing: its rate limit and the move in progress.

use fleet_wire::Wire;

use crate::{Time, ids::FrontendId, time::Millis};

/// The state of rebalancing, which moves frontends to nodes that joined or returned.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Balance {
    /// The maximum number of moves per minute; 0 disables rebalancing.
    #[wire(1)]
    pub per_minute: u32,
    /// The earliest start of the next move.
    #[wire(2)]
    pub not_before: Time,
    /// The frontend that is being moved. It may no longer exist.
    #[wire(3)]
    pub moving: Option<FrontendId>,
}

/// The default rate. It is low enough that a service never loses all its caches and connections at
/// once, and high enough that a new node has its share within minutes.
pub const MOVES_PER_MINUTE: u32 = 6;

/// Rebalancing pauses for this time after a node joins, returns or is undrained, because the node
/// may disappear again.
pub const PAUSE_AFTER_NODE_CHANGE: Millis = Millis::seconds(60);

impl Default for Balance {
    fn default() -> Self {
        Self {
            per_minute: MOVES_PER_MINUTE,
            not_before: Time::default(),
            moving: None,
        }
    }
}

impl Balance {
    /// Returns the time between two moves; `None` if rebalancing is disabled.
    #[must_use]
    pub fn interval(&self) -> Option<Millis> {
        60_000_u64.checked_div(self.per_minute.into()).map(Millis)
    }
}
