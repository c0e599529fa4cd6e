//! Nodes: the machines of the cluster.

use std::collections::{BTreeMap, BTreeSet};

use fleet_wire::Wire;
use strum::IntoStaticStr;

use crate::{
    Time,
    cluster::shutdown::{Phase, Shutdown},
    ids::NodeId,
    time::Millis,
    written::Layer,
};

/// A worker reports this capability once for each of its GPUs.
pub const GPU_CAPABILITY: &str = "gpu";

/// A machine that runs `fleetd`.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Node {
    #[wire(1)]
    pub id: NodeId,
    #[wire(2)]
    pub name: String,
    /// The address of its control process, `host:port`.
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
    /// The worker's liveness status according to its heartbeats, as last committed.
    #[wire(8)]
    pub lease: Lease,
    /// When `lease` last changed.
    #[wire(9)]
    pub lease_since: Time,
    /// It gets no new frontends, and its frontends move to other nodes.
    #[wire(10)]
    pub draining: bool,
    /// The deadline of a drain. After it, remaining frontends stop even without a replacement.
    #[wire(60)]
    pub drain_until: Option<Time>,
    /// It is about to be removed, and leaves the Raft membership.
    #[wire(61)]
    pub leaving: bool,
    #[wire(62)]
    pub vote: Vote,
    /// When its control process was marked unreachable, after [`UNREACHABLE_AFTER`] without a
    /// response.
    #[wire(63)]
    pub unreachable_since: Option<Time>,
    /// How many times it returned from being lost without a stable period in between. See
    /// [`Node::quarantined_until`].
    #[wire(64)]
    pub flap_count: u32,
    /// When it last became ready after it had been lost.
    #[wire(65)]
    pub returned_at: Option<Time>,
    /// Kept data was deleted to free its disk. No more is deleted before this time, by which the
    /// node has reported the effect.
    #[wire(2400)]
    pub purges_paused_until: Option<Time>,
    #[wire(6000)]
    pub shutdown: Option<Shutdown>,
    /// When it last returned from a shutdown in time.
    #[wire(6001)]
    pub rebooted_at: Option<Time>,
    /// `None` until it is measured.
    #[wire(6002)]
    pub memory: Option<NodeMemory>,
    /// The writable layers with data: the largest of each service and release.
    #[wire(6003)]
    pub layers: Vec<Layer>,
    /// The worker's version, capacity and capabilities; `None` until it first connects.
    #[wire(11)]
    pub facts: Option<Facts>,
    /// Log index of the last change.
    #[wire(12)]
    pub revision: u64,
}

/// The measured memory of a worker, in coarse steps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Wire)]
pub struct NodeMemory {
    /// The limit of all its processes together.
    #[wire(1)]
    pub limit_bytes: u64,
    /// What control, the ingress and the gateway use.
    #[wire(2)]
    pub own_bytes: u64,
    /// What the resources and the long jobs use that have declared no size.
    #[wire(3)]
    pub undeclared_bytes: u64,
}

impl NodeMemory {
    /// Returns the memory for frontends, jobs and resources.
    #[must_use]
    pub fn offered_bytes(self) -> u64 {
        self.limit_bytes.saturating_sub(self.own_bytes)
    }
}

/// A role of a node. By default, a node has all three.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Wire, IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum Role {
    /// Is a Raft member and serves the API.
    #[wire(1)]
    Control,
    /// Runs frontends.
    #[wire(2)]
    Worker,
    /// Routes requests to frontends.
    #[wire(3)]
    Ingress,
}

impl Role {
    pub const ALL: [Self; 3] = [Self::Control, Self::Worker, Self::Ingress];

    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|role| role.as_str() == text)
    }
}

/// The committed liveness status of a worker, which follows from its heartbeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire, IntoStaticStr)]
#[strum(serialize_all = "SCREAMING_SNAKE_CASE")]
pub enum Lease {
    /// It has not connected since it joined.
    #[wire(1)]
    New,
    #[wire(2)]
    Ready,
    /// No heartbeat for [`SUSPECT_AFTER`]: it keeps its frontends but gets no new ones.
    #[wire(3)]
    Suspect,
    /// No heartbeat for [`LOST_AFTER`]: its frontends are replaced on other nodes.
    #[wire(4)]
    Lost,
}

impl Lease {
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// The operator's preference for whether a control node votes. The actual membership may differ.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Wire)]
pub enum Vote {
    /// The leader decides.
    #[default]
    #[wire(1)]
    Automatic,
    /// `node promote`: it is preferred when voters are chosen.
    #[wire(2)]
    Always,
    /// `node demote`: it stays a learner.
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

/// If a voter does not respond for this time, a learner becomes a voter in its place.
pub const UNREACHABLE_AFTER: Millis = Millis::seconds(600);

/// A flapping node gets no new frontends for this time after its second return. The time doubles
/// with each further return, up to [`MAX_QUARANTINE`].
pub const MIN_QUARANTINE: Millis = Millis::seconds(30);
pub const MAX_QUARANTINE: Millis = Millis::seconds(1_800);

/// [`Node::flap_count`] starts again from 0 if a node is lost at least this long after its return.
pub const FLAP_RESET_AFTER: Millis = Millis::seconds(1_800);

/// A worker without a heartbeat for this time is suspect. Workers send one every second.
pub const SUSPECT_AFTER: Millis = Millis::seconds(3);
/// A worker without a heartbeat for this time is lost.
pub const LOST_AFTER: Millis = Millis::seconds(15);

/// A worker without contact to a control node stops its singletons this long after its last
/// confirmed heartbeat.
pub const SINGLETONS_STOP_AFTER: Millis = Millis::seconds(10);

/// This long after its last confirmed heartbeat, a worker kills its remaining singletons,
/// regardless of their grace period. The margin to [`LOST_AFTER`] covers a slow kill and clock
/// drift.
pub const SINGLETONS_KILLED_AFTER: Millis = Millis::seconds(13);

const _: () = assert!(
    SINGLETONS_STOP_AFTER.0 < SINGLETONS_KILLED_AFTER.0
        && SINGLETONS_KILLED_AFTER.0 + 2_000 <= LOST_AFTER.0,
    "a singleton must be killed well before its replacement may start"
);

/// What a worker reports about its machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct Facts {
    #[wire(1)]
    pub version: String,
    /// The boot id of the machine, which changes with every reboot.
    #[wire(2)]
    pub boot: String,
    #[wire(3)]
    pub cpu_millicores: u64,
    #[wire(4)]
    pub memory_bytes: u64,
    #[wire(5)]
    pub capabilities: Vec<Capability>,
}

/// A feature or limit that a node may support.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Capability {
    #[wire(1)]
    pub name: String,
    /// If `false`, the node lacks the feature or does not enforce the limit.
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

    /// Returns the number of GPUs that its worker can give to containers.
    #[must_use]
    pub fn gpus(&self) -> u32 {
        let all = self.facts.iter().flat_map(|facts| &facts.capabilities);
        // A worker reports this capability once for each GPU.
        let gpus = all.filter(|found| found.enforced && found.name == GPU_CAPABILITY);
        u32::try_from(gpus.count()).unwrap_or(u32::MAX)
    }

    /// Returns the host name or IP address of [`Self::address`], without brackets.
    #[must_use]
    pub fn host(&self) -> &str {
        let host = self.address.rsplit_once(':').map(|(host, _)| host);
        host.unwrap_or(&self.address).trim_matches(['[', ']'])
    }

    /// Returns its failure domain: the label `zone`.
    #[must_use]
    pub fn zone(&self) -> Option<&str> {
        self.labels.get("zone").map(String::as_str)
    }

    /// Whether it is shutting down, or has shut down and is still expected back.
    #[must_use]
    pub fn is_rebooting(&self) -> bool {
        self.shutdown.is_some_and(|it| it.phase != Phase::Overdue)
    }

    /// Returns when its shutdown began, while its worker can still hand over its work.
    #[must_use]
    pub fn handover_since(&self) -> Option<Time> {
        let it = self.shutdown?;
        (it.phase == Phase::Announced && self.lease == Lease::Ready).then_some(it.since)
    }

    /// Whether a user drains it. Unlike a shutdown, that also moves replicas.
    #[must_use]
    pub fn is_drained_by_user(&self) -> bool {
        self.draining && !self.shutdown.is_some_and(|it| it.owns_drain)
    }

    /// Whether the deadline of its drain has passed.
    #[must_use]
    pub fn drain_is_forced(&self, now: Time) -> bool {
        self.draining && self.drain_until.is_some_and(|until| until <= now)
    }

    /// Returns the time until which a flapping node gets no new frontends.
    #[must_use]
    pub fn quarantined_until(&self) -> Option<Time> {
        let doublings = self.flap_count.checked_sub(2)?;
        let duration = MIN_QUARANTINE.0.saturating_mul(1 << doublings.min(16));
        Some(self.returned_at?.plus(Millis(duration).min(MAX_QUARANTINE)))
    }
}

#[cfg(test)]
impl Node {
    /// Returns a ready node `n<id>` with all roles.
    pub(crate) fn for_test(id: u64, labels: &[(&str, &str)]) -> Self {
        let label = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
        Self {
            id: NodeId(id),
            name: format!("n{id}"),
            address: format!("n{id}:7400"),
            roles: Role::ALL.into(),
            labels: labels.iter().map(label).collect(),
            architecture: String::new(),
            joined: Time::default(),
            lease: Lease::Ready,
            lease_since: Time::default(),
            draining: false,
            drain_until: None,
            leaving: false,
            vote: Vote::Automatic,
            unreachable_since: None,
            flap_count: 0,
            returned_at: None,
            purges_paused_until: None,
            shutdown: None,
            rebooted_at: None,
            memory: None,
            layers: Vec::new(),
            facts: None,
            revision: 0,
        }
    }
}
