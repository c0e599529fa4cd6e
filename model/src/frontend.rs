//! Frontends: the running instances of a service of a loaded release.
//!
//! What is wanted ([`Desired`], written by the planner's commands) and what is seen ([`Observed`],
//! written by workers' reports) never share a field.

use std::fmt;

use fleet_wire::Wire;

use crate::{
    Time,
    ids::{FrontendId, LoadedKey, NodeId, ServiceName},
};

/// One instance, in one slot, on one node.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Frontend {
    #[wire(1)]
    pub id: FrontendId,
    #[wire(2)]
    pub loaded: LoadedKey,
    #[wire(3)]
    pub service: ServiceName,
    /// 1 to the service's count.
    #[wire(4)]
    pub slot: u32,
    /// Grows with every frontend placed in the slot.
    #[wire(5)]
    pub incarnation: u64,
    #[wire(6)]
    pub node: NodeId,
    #[wire(7)]
    pub placed: Time,
    #[wire(8)]
    pub desired: Desired,
    #[wire(9)]
    pub desired_since: Time,
    #[wire(10)]
    pub observed: Observed,
    /// Log index of the last change; a planned step that assumed an older one is stale.
    #[wire(11)]
    pub revision: u64,
}

/// What is wanted of a frontend. It only moves forward.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Wire)]
pub enum Desired {
    #[wire(1)]
    Run,
    /// Out of the route table since `generation`; runs on until no ingress can still send to it.
    #[wire(2)]
    Withdrawn { route_version: u64 },
    #[wire(3)]
    Stop,
}

/// What its worker last said of it.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Observed {
    #[wire(1)]
    pub phase: Phase,
    #[wire(2)]
    pub since: Time,
    /// Where it listens, `ip:port`; known from its start on.
    #[wire(3)]
    pub address: Option<String>,
    #[wire(4)]
    pub pid: Option<u32>,
    /// Why it is in this phase, if there is something to say.
    #[wire(5)]
    pub reason: String,
    #[wire(6)]
    pub exit: Option<Exit>,
    /// Whether it was healthy when last heard of, or before it was started again in its place. A
    /// lost frontend that was stays in the route table until its replacement is healthy: the ingress
    /// finds out by itself whether it still answers. One that starts again leaves it, but is not
    /// stopped before every ingress has heard that.
    #[wire(7)]
    pub served: bool,
}

impl Observed {
    /// Of a frontend just placed.
    #[must_use]
    pub fn assigned(since: Time) -> Self {
        Self {
            phase: Phase::Assigned,
            since,
            address: None,
            pid: None,
            reason: String::new(),
            exit: None,
            served: false,
        }
    }
}

/// Where a frontend is in its life.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Wire)]
pub enum Phase {
    /// Placed; its worker has not spoken of it yet.
    #[wire(1)]
    Assigned,
    /// Its artefact is on the way.
    #[wire(2)]
    Fetching,
    #[wire(3)]
    Starting,
    #[wire(4)]
    Healthy,
    /// Was healthy; three checks in a row failed.
    #[wire(5)]
    Unhealthy,
    #[wire(6)]
    Stopping,
    /// Stopped as ordered.
    #[wire(7)]
    Stopped,
    /// Ended or never got healthy, unordered.
    #[wire(8)]
    Failed,
    /// Its node's lease ran out; it may run on there.
    #[wire(9)]
    Lost,
}

impl Phase {
    /// Whether the process behind it is over, as far as its worker said.
    #[must_use]
    pub fn has_ended(self) -> bool {
        matches!(self, Self::Stopped | Self::Failed)
    }

    /// The transition table of what a worker may report. A frontend that is over stays over; a lost
    /// one may turn out to be in any phase.
    #[must_use]
    pub fn may_become(self, next: Self) -> bool {
        match (self, next) {
            (Self::Lost, _) => true,
            (from, _) if from.has_ended() => false,
            (Self::Healthy, Self::Unhealthy) | (Self::Unhealthy, Self::Healthy) => true,
            // Its machine lost its power, and its worker starts it again in its place.
            (Self::Healthy | Self::Unhealthy, Self::Starting) => true,
            (_, Self::Assigned) => false,
            (from, to) => from < to,
        }
    }
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Assigned => "assigned",
            Self::Fetching => "fetching",
            Self::Starting => "starting",
            Self::Healthy => "running",
            Self::Unhealthy => "unhealthy",
            Self::Stopping => "stopping",
            Self::Stopped => "stopped",
            Self::Failed => "failed",
            Self::Lost => "lost",
        })
    }
}

/// How a process ended.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Exit {
    #[wire(1)]
    pub code: Option<i32>,
    #[wire(2)]
    pub signal: Option<i32>,
    #[wire(3)]
    pub out_of_memory: bool,
    /// The last lines it wrote, oldest first.
    #[wire(4)]
    pub output: Vec<String>,
}

impl fmt::Display for Exit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.out_of_memory, self.code, self.signal) {
            (true, ..) => f.write_str("ran out of its memory limit"),
            (_, Some(code), _) => write!(f, "exited with status {code}"),
            (_, _, Some(signal)) => write!(f, "was ended by signal {signal}"),
            _ => f.write_str("ended, status unknown"),
        }
    }
}

impl Frontend {
    /// Whether the ingress may be told of it.
    #[must_use]
    pub fn routable(&self) -> bool {
        let answers = match self.observed.phase {
            Phase::Healthy => true,
            Phase::Lost => self.observed.served,
            _ => false,
        };
        self.desired == Desired::Run && answers && self.observed.address.is_some()
    }

    /// Whether it runs or is about to, as far as anybody can tell: neither over nor lost.
    #[must_use]
    pub fn is_live(&self) -> bool {
        !self.observed.phase.has_ended() && self.observed.phase != Phase::Lost
    }

    /// Whether it is wanted and known to be healthy.
    #[must_use]
    pub fn healthy(&self) -> bool {
        self.desired == Desired::Run && self.observed.phase == Phase::Healthy
    }

    /// Whether it holds its slot: wanted, and neither over nor lost.
    #[must_use]
    pub fn holds_slot(&self) -> bool {
        self.desired == Desired::Run && self.is_live()
    }

    /// What `ps` and the logs call it.
    #[must_use]
    pub fn name(&self) -> String {
        format!("{}-{}", self.service, self.id)
    }
}
