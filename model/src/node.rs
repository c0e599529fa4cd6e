//! Nodes: the machines of the cluster.

use std::collections::{BTreeMap, BTreeSet};

use fleet_wire::Wire;

use crate::{Time, ids::NodeId, time::Millis};

/// A machine that runs `fleetd`.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Node {
    #[wire(1)]
    pub id: NodeId,
    #[wire(2)]
    pub name: String,
    /// Where its control process is reached, `host:port`.
    #[wire(3)]
    pub address: String,
    #[wire(4)]
    pub roles: BTreeSet<Role>,
    #[wire(5)]
    pub labels: BTreeMap<String, String>,
    #[wire(6)]
    pub architecture: String,
    #[wire(7)]
    pub joined: Time,
    /// The worker's lease, as last committed.
    #[wire(8)]
    pub lease: Lease,
    #[wire(9)]
    pub lease_since: Time,
    /// Nothing new comes to it, and what is there moves elsewhere.
    #[wire(10)]
    pub draining: bool,
    /// From then on what is still there is sent away, replaced or not. Only of a node that is
    /// drained.
    #[wire(60)]
    pub drain_until: Option<Time>,
    /// It is about to be removed: it takes no part in consensus any more.
    #[wire(61)]
    pub leaving: bool,
    #[wire(62)]
    pub vote: Vote,
    /// Since when its control process was known to be silent for longer than [`UNREACHABLE_AFTER`].
    #[wire(63)]
    pub unreachable_since: Option<Time>,
    /// How often it was lost and came back without being steady between
    /// ([`Node::quarantined_until`]), and when it did last.
    #[wire(64)]
    pub flap_count: u32,
    #[wire(65)]
    pub returned_at: Option<Time>,
    /// The worker's version, capacity and ladder; `None` until it was heard once.
    #[wire(11)]
    pub facts: Option<Facts>,
    /// Log index of the last change.
    #[wire(12)]
    pub revision: u64,
}

/// What a node is for; all three by default.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Wire)]
pub enum Role {
    #[wire(1)]
    Control,
    #[wire(2)]
    Worker,
    #[wire(3)]
    Ingress,
}

impl Role {
    pub const ALL: [Self; 3] = [Self::Control, Self::Worker, Self::Ingress];

    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Control => "control",
            Self::Worker => "worker",
            Self::Ingress => "ingress",
        }
    }

    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|role| role.as_str() == text)
    }
}

/// How long a worker has been silent, as a committed state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub enum Lease {
    /// Never heard since it joined.
    #[wire(1)]
    New,
    #[wire(2)]
    Ready,
    /// Silent for [`SUSPECT_AFTER`]: nothing moves, nothing new is placed there.
    #[wire(3)]
    Suspect,
    /// Silent for [`LOST_AFTER`]: its frontends are replaced elsewhere.
    #[wire(4)]
    Lost,
}

impl Lease {
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::New => "NEW",
            Self::Ready => "READY",
            Self::Suspect => "SUSPECT",
            Self::Lost => "LOST",
        }
    }
}

/// Whether a control node may vote; what was asked for, not what is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Wire)]
pub enum Vote {
    /// As the cluster finds best.
    #[default]
    #[wire(1)]
    Automatic,
    /// `node promote`: before all others.
    #[wire(2)]
    Always,
    /// `node demote`: it learns, and never votes.
    #[wire(3)]
    Never,
}

impl Vote {
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Automatic => "automatic",
            Self::Always => "promoted",
            Self::Never => "demoted",
        }
    }
}

/// A voter whose control process is silent for that long is replaced by a control node that waits
/// (docs/nodes.md).
pub const UNREACHABLE_AFTER: Millis = Millis::seconds(600);

/// A node that comes back from being lost is held back from new frontends for this long, doubled
/// with each time in a row, up to [`MAX_QUARANTINE`]. The first return costs nothing.
pub const MIN_QUARANTINE: Millis = Millis::seconds(30);
pub const MAX_QUARANTINE: Millis = Millis::seconds(1_800);

/// Readiness for this long in a row makes up for every relapse before.
pub const FLAP_RESET_AFTER: Millis = Millis::seconds(1_800);

/// docs/rollout.md: session heartbeat 1 s, suspect after 3 s, lost after 15 s.
pub const SUSPECT_AFTER: Millis = Millis::seconds(3);
pub const LOST_AFTER: Millis = Millis::seconds(15);

/// When a worker that hears no control node tells its singletons to end, counted from the heartbeat
/// that was last confirmed (docs/survival.md).
pub const SINGLETONS_STOP_AFTER: Millis = Millis::seconds(10);

/// When it kills those that have not ended, whatever their termination grace. What is left until
/// [`LOST_AFTER`] is for a kill that takes long, and for clocks that do not agree on a second.
pub const SINGLETONS_KILLED_AFTER: Millis = Millis::seconds(13);

const _: () = assert!(
    SINGLETONS_STOP_AFTER.0 < SINGLETONS_KILLED_AFTER.0
        && SINGLETONS_KILLED_AFTER.0 + 2_000 <= LOST_AFTER.0,
    "a singleton must be dead well before its replacement may start"
);

/// What a worker says of its machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct Facts {
    #[wire(1)]
    pub version: String,
    #[wire(2)]
    pub boot: String,
    #[wire(3)]
    pub cpu_millicores: u64,
    #[wire(4)]
    pub memory_bytes: u64,
    /// The rungs of the capability ladder it stands on.
    #[wire(5)]
    pub capabilities: Vec<Capability>,
}

/// One thing a node can or cannot enforce.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Capability {
    #[wire(1)]
    pub name: String,
    /// `false`: promised as *advisory* only.
    #[wire(2)]
    pub enforced: bool,
    #[wire(3)]
    pub detail: String,
}

impl Node {
    #[must_use]
    pub fn has(&self, role: Role) -> bool {
        self.roles.contains(&role)
    }

    /// What its worker reported about a capability.
    #[must_use]
    pub fn capability(&self, name: &str) -> Option<&Capability> {
        let mut all = self.facts.as_ref()?.capabilities.iter();
        all.find(|capability| capability.name == name)
    }

    #[must_use]
    pub fn supports(&self, capability: &str) -> bool {
        self.capability(capability)
            .is_some_and(|found| found.enforced)
    }

    /// The failure domain it is in: its label `zone`.
    #[must_use]
    pub fn zone(&self) -> Option<&str> {
        self.labels.get("zone").map(String::as_str)
    }

    /// Whether draining it has lasted longer than it may.
    #[must_use]
    pub fn drain_is_forced(&self, now: Time) -> bool {
        self.draining && self.drain_until.is_some_and(|until| until <= now)
    }

    /// Until when it gets no new frontends, because it was lost and came back again and again.
    #[must_use]
    pub fn quarantined_until(&self) -> Option<Time> {
        let doublings = self.flap_count.checked_sub(2)?;
        let hold = MIN_QUARANTINE.0.saturating_mul(1 << doublings.min(16));
        Some(self.returned_at?.plus(Millis(hold).min(MAX_QUARANTINE)))
    }
}
