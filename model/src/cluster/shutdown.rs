//! The orderly shutdown of a worker (docs/adr/0036-shutdowns.md).
//!
//! A shutdown drains its node, but the replicas there wait for its return. Data that could not be
//! handed over has no failover, because its mirror lacks the last writes.

use fleet_wire::Wire;

use crate::{Time, time::Millis};

/// How long `fleetd stop` waits for the handover.
pub const HANDOVER_DEADLINE: Millis = Millis::seconds(90);

/// Lasts until the worker runs again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub struct Shutdown {
    #[wire(1)]
    pub phase: Phase,
    /// When `phase` began.
    #[wire(2)]
    pub since: Time,
    /// No user has asked for the node's drain, so it ends with this phase.
    #[wire(3)]
    pub owns_drain: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub enum Phase {
    /// The worker has reported it.
    #[wire(1)]
    Announced,
    /// The worker fell silent while other shutdowns left no quorum to report its own to.
    #[wire(2)]
    Presumed,
    /// The node has been away for longer than a reboot takes.
    #[wire(3)]
    Overdue,
}
