//! The live status of nodes, and what counts as a problem.
//!
//! None of it is in the Raft log: it is needed most when nothing can be committed.

pub mod domains;
pub mod durability;
pub mod forecast;
pub mod goal;
pub mod losses;
mod monitor;
pub mod network;
pub mod notes;
pub mod offsite;
pub mod overview;
mod replication;
pub mod restored;
mod scaling;
pub mod sizes;
pub mod supported;
#[cfg(test)]
mod tests;
mod upgrade;

pub use fleet_storage::Disk;

pub use self::monitor::{Monitor, View};
pub use self::replication::Follower;
pub use self::upgrade::{Upgrade, UpgradeStep, UpgradeView};
use crate::{State, Time, cluster::node::LOST_AFTER, ids::NodeId, port::Protocol, time::Millis};

/// Time between two reports of a process. Every second one is left out if only its measurements are new.
pub const REPORT_INTERVAL: Millis = Millis::seconds(2);

/// How long a transient condition must last to count as a problem: longer than an election or the
/// restart of a process.
const GRACE: Millis = Millis::seconds(5);

/// The process that sent a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    Agent,
    Control,
}

/// What a process reports to every control node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Version and commit.
    pub build: String,
    /// The highest format level that the process supports.
    pub format_level: u32,
    /// Its wall clock.
    pub clock: Time,
    pub disk: Option<Disk>,
    /// Whether the node's processes run the installed `fleetd`. Only a node's agent sets this.
    pub upgrade: Upgrade,
    /// Its own problems. The leader adds the problems of other nodes that only the leader can
    /// detect.
    pub problems: Vec<Problem>,
    /// Only a node's agent sets this.
    pub listeners: std::sync::Arc<[Listener]>,
    /// Only a node's agent sets this.
    pub load: Option<crate::history::NodeLoad>,
}

/// A socket of any program that other machines can connect to.
#[derive(Clone, Debug, PartialEq, Eq, fleet_wire::Wire)]
pub struct Listener {
    #[wire(1)]
    pub address: String,
    #[wire(2)]
    pub protocol: Protocol,
    /// The agent knows only that of the ports in its settings.
    #[wire(3)]
    pub purpose: String,
}

/// A condition that makes `cluster status --check` fail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// `None` for the cluster as a whole.
    pub node: Option<NodeId>,
    pub kind: ProblemKind,
    pub detail: String,
    /// How long it has lasted. Not a timestamp, because the clock may be the problem.
    pub age: Millis,
}

impl Problem {
    /// Returns `detail`, prefixed with the name of the node.
    #[must_use]
    pub fn message(&self, state: &State) -> String {
        match self.node.and_then(|id| state.nodes.get(&id)) {
            Some(node) => format!("node {}: {}", node.name, self.detail),
            None => self.detail.clone(),
        }
    }

    fn new(node: NodeId, kind: ProblemKind, detail: impl Into<String>) -> Self {
        Self {
            node: Some(node),
            kind,
            detail: detail.into(),
            age: Millis(0),
        }
    }
}

/// The kinds of problems. docs/reference/operating.md explains each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProblemKind {
    NoLeader,
    NotFollowing,
    NoQuorum,
    StateDiverged,
    LogDamaged,
    AgentLost,
    IngressLost,
    StartFailed,
    ControlFailed,
    IngressFailed,
    RouteFailed,
    DiskFull,
    ClockOffset,
    SnapshotFailed,
    BackupFailed,
    BackupOld,
    ClusterPaused,
    DataNotLoaded,
    VolumeFound,
    DatabaseUnprotected,
    GatewayLost,
    GatewayFailed,
    NodeUnreachable,
    PortsOpen,
    NotificationFailed,
    DutyFailed,
    /// Reported by a newer version.
    Other,
}

impl ProblemKind {
    const NAMES: [(Self, &'static str); 26] = [
        (Self::NoLeader, "NO_LEADER"),
        (Self::NotFollowing, "NOT_FOLLOWING"),
        (Self::NoQuorum, "NO_QUORUM"),
        (Self::StateDiverged, "STATE_DIVERGED"),
        (Self::LogDamaged, "LOG_DAMAGED"),
        (Self::AgentLost, "AGENT_LOST"),
        (Self::IngressLost, "INGRESS_LOST"),
        (Self::StartFailed, "START_FAILED"),
        (Self::ControlFailed, "CONTROL_FAILED"),
        (Self::IngressFailed, "INGRESS_FAILED"),
        (Self::RouteFailed, "ROUTE_FAILED"),
        (Self::DiskFull, "DISK_FULL"),
        (Self::ClockOffset, "CLOCK_OFFSET"),
        (Self::SnapshotFailed, "SNAPSHOT_FAILED"),
        (Self::BackupFailed, "BACKUP_FAILED"),
        (Self::BackupOld, "BACKUP_OLD"),
        (Self::ClusterPaused, "CLUSTER_PAUSED"),
        (Self::DataNotLoaded, "DATA_NOT_LOADED"),
        (Self::VolumeFound, "VOLUME_FOUND"),
        (Self::DatabaseUnprotected, "DATABASE_UNPROTECTED"),
        (Self::GatewayLost, "GATEWAY_LOST"),
        (Self::GatewayFailed, "GATEWAY_FAILED"),
        (Self::NodeUnreachable, "NODE_UNREACHABLE"),
        (Self::PortsOpen, "PORTS_OPEN"),
        (Self::NotificationFailed, "NOTIFICATION_FAILED"),
        (Self::DutyFailed, "DUTY_FAILED"),
    ];

    #[must_use]
    pub fn as_str(self) -> &'static str {
        let found = Self::NAMES.iter().find(|(kind, _)| *kind == self);
        found.map_or("OTHER", |(_, name)| name)
    }

    #[must_use]
    pub fn parse(text: &str) -> Self {
        let found = Self::NAMES.iter().find(|(_, name)| *name == text);
        found.map_or(Self::Other, |(kind, _)| *kind)
    }

    /// Whether only the leader can detect it.
    #[must_use]
    pub fn needs_leader(self) -> bool {
        matches!(
            self,
            Self::NotFollowing | Self::IngressLost | Self::RouteFailed
        )
    }

    /// Whether the node fails in one of its roles, so that it must not be shown as ready.
    #[must_use]
    pub fn degrades_node(self) -> bool {
        matches!(
            self,
            Self::NotFollowing
                | Self::NoQuorum
                | Self::StateDiverged
                | Self::LogDamaged
                | Self::IngressLost
        )
    }

    /// How long the condition must last before it is reported.
    fn grace(self) -> Millis {
        match self {
            // A delayed report looks like a clock that is behind.
            Self::NotFollowing | Self::NoQuorum | Self::ClockOffset | Self::NodeUnreachable => {
                GRACE
            }
            Self::AgentLost | Self::IngressLost | Self::GatewayLost => LOST_AFTER,
            _ => Millis(0),
        }
    }
}
