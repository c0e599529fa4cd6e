//! Frontends: the running instances of a service of a loaded release.
//!
//! The desired state ([`Desired`]) and the observed state ([`Observed`]) never share a field.
//! Workers report the observed state. The planner sets the desired state.

use std::{collections::BTreeSet, fmt};

use fleet_wire::Wire;
use strum::Display;

use crate::{
    Cause, CauseKind, Time,
    ids::{FrontendId, LoadedKey, NodeId, ServiceName},
    manifest::Service,
    port::{NodePorts, TransportPort},
    process::health::STABLE_AFTER,
    time::Millis,
};

/// A frontend that takes longer to stop is probably finishing a long job. Rollouts continue without it.
pub const SLOW_STOP: Millis = Millis::seconds(5);

/// How long a queue worker may take to finish its job if nothing waits for its end.
pub const LONG_GRACE: Millis = Millis::seconds(600);

/// One running instance of a service, in one slot, on one node.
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
    /// Increases with every frontend placed in the slot.
    #[wire(5)]
    pub incarnation: u64,
    #[wire(6)]
    pub node: NodeId,
    #[wire(7)]
    pub placed_at: Time,
    #[wire(8)]
    pub desired: Desired,
    #[wire(9)]
    pub desired_since: Time,
    #[wire(10)]
    pub observed: Observed,
    /// Log index of the last change. A planner command that is based on an older one is rejected.
    #[wire(11)]
    pub revision: u64,
    /// It stops only to save capacity, so it gets [`LONG_GRACE`].
    #[wire(12)]
    pub has_long_grace: bool,
}

/// The desired state of a frontend. It only advances, in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Wire)]
pub enum Desired {
    #[wire(1)]
    Run,
    /// Removed from the route table in `route_version`. It runs until no ingress can send to it.
    #[wire(2)]
    Withdrawn { route_version: u64 },
    #[wire(3)]
    Stop,
}

/// The state that the worker last reported.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Observed {
    #[wire(1)]
    pub phase: Phase,
    #[wire(2)]
    pub since: Time,
    /// The listen address, `ip:port`; known once it has started.
    #[wire(3)]
    pub address: Option<String>,
    /// The addresses of the other ports; see [`Frontend::address_of`].
    #[wire(2200)]
    pub ports: NodePorts,
    #[wire(4)]
    pub pid: Option<u32>,
    /// The reason for the phase, or empty.
    #[wire(5, unhashed)]
    pub reason: Cause,
    #[wire(6)]
    pub exit: Option<Exit>,
    /// Whether it was healthy when its node was lost, or before it was restarted in place.
    ///
    /// Such a lost frontend stays in the route table until its replacement is healthy, because the
    /// ingress detects whether it still responds. A restarted one leaves the table, but is not
    /// stopped until every ingress has confirmed that.
    #[wire(7)]
    pub served: bool,
    /// When its worker last started it again in place, as after a reboot.
    #[wire(8)]
    pub restarted_at: Option<Time>,
    /// `None` unless it is a container in its own network.
    #[wire(9)]
    pub listens: Option<ListeningPorts>,
}

/// The TCP ports on which a container has listened since it started, and that others can reach.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct ListeningPorts {
    #[wire(1)]
    pub numbers: BTreeSet<u16>,
    /// The worker no longer looks for ports, so any other one may be open too.
    #[wire(2)]
    pub is_final: bool,
}

impl Observed {
    /// Returns the state of a newly placed frontend.
    #[must_use]
    pub fn assigned(since: Time) -> Self {
        Self {
            phase: Phase::Assigned,
            since,
            address: None,
            ports: NodePorts::new(),
            pid: None,
            reason: Cause::default(),
            exit: None,
            served: false,
            restarted_at: None,
            listens: None,
        }
    }

    /// Returns `restarted_at` after a report with `pid`. A new pid means a new process.
    pub(crate) fn restart_time(&self, pid: Option<u32>, now: Time) -> Option<Time> {
        let is_new = self.pid.zip(pid).is_some_and(|(old, new)| old != new);
        if is_new { Some(now) } else { self.restarted_at }
    }
}

/// The lifecycle phase of a frontend.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Wire, Display)]
#[strum(serialize_all = "lowercase")]
pub enum Phase {
    /// Placed, but not yet reported by its worker.
    #[wire(1)]
    Assigned,
    /// Its artefact is being downloaded.
    #[wire(2)]
    Fetching,
    #[wire(3)]
    Starting,
    #[wire(4)]
    #[strum(serialize = "running")]
    Healthy,
    /// It was healthy, and then failed consecutive checks: three, or `retries` of a command check.
    #[wire(5)]
    Unhealthy,
    #[wire(6)]
    Stopping,
    /// Stopped on request.
    #[wire(7)]
    Stopped,
    /// It exited unexpectedly or never became healthy.
    #[wire(8)]
    Failed,
    /// Its node has stopped sending heartbeats. It may still be running.
    #[wire(9)]
    Lost,
}

impl Phase {
    /// Whether the worker reported that the process has ended.
    #[must_use]
    pub fn has_ended(self) -> bool {
        matches!(self, Self::Stopped | Self::Failed)
    }

    /// The transitions that a worker may report. Ended phases are final, and a lost frontend may be
    /// reported in any phase.
    #[must_use]
    pub fn may_become(self, next: Self) -> bool {
        match (self, next) {
            (Self::Lost, _) => true,
            (from, _) if from.has_ended() => false,
            (Self::Healthy, Self::Unhealthy) | (Self::Unhealthy, Self::Healthy) => true,
            // The worker restarts it in place after a power failure.
            (Self::Healthy | Self::Unhealthy, Self::Starting) => true,
            (_, Self::Assigned) => false,
            (from, to) => from < to,
        }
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

impl Exit {
    /// Returns the cause of a main process that has ended in this way by itself.
    #[must_use]
    pub fn cause(&self) -> Cause {
        match (self.out_of_memory, self.code, self.signal) {
            (true, ..) => CauseKind::OutOfMemory.into(),
            (_, Some(0), _) => CauseKind::CleanExit.into(),
            (_, Some(code), _) => format!("exited with status {code}").into(),
            (_, _, Some(signal)) => format!("was ended by signal {signal}").into(),
            _ => "ended, status unknown".into(),
        }
    }
}

impl fmt::Display for Exit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.cause().fmt(f)
    }
}

impl Frontend {
    /// Whether its program has exited with 0 by itself.
    pub(crate) fn has_succeeded(&self) -> bool {
        let Observed { exit, reason, .. } = &self.observed;
        self.desired == Desired::Run
            && self.observed.phase == Phase::Failed
            && exit
                .as_ref()
                .is_some_and(|it| it.code == Some(0) && reason.kind == it.cause().kind)
    }

    /// Whether it has been healthy for [`STABLE_AFTER`].
    #[must_use]
    pub fn is_stable(&self, now: Time) -> bool {
        self.observed.phase == Phase::Healthy && now.since(self.observed.since) >= STABLE_AFTER
    }

    /// Whether it belongs in the route table.
    #[must_use]
    pub fn routable(&self) -> bool {
        let may_respond = match self.observed.phase {
            Phase::Healthy => true,
            Phase::Lost => self.observed.served,
            _ => false,
        };
        self.desired == Desired::Run && may_respond && self.has_address()
    }

    /// Returns whether it can be in the route table at all, and if so, whether it is [`Self::routable`].
    /// An unhealthy one gets requests only if no other can.
    pub(crate) fn routing(&self) -> Option<bool> {
        let is_last_resort =
            self.holds_slot() && self.observed.phase == Phase::Unhealthy && self.has_address();
        (self.routable() || is_last_resort).then_some(!is_last_resort)
    }

    /// Whether its worker has reported the address of a port.
    #[must_use]
    pub fn has_address(&self) -> bool {
        self.observed.address.is_some() || !self.observed.ports.is_empty()
    }

    /// Returns the `ip:port` on its node that leads to `port` of `service`, once it has started.
    #[must_use]
    pub fn address_of(&self, service: &Service, port: TransportPort) -> Option<&str> {
        match &service.port {
            Some(main) if TransportPort::tcp(main.number) == port => {
                self.observed.address.as_deref()
            }
            _ => self.observed.ports.get(&port).map(String::as_str),
        }
    }

    /// Whether it is starting, running or stopping: it has not ended and is not lost.
    #[must_use]
    pub fn is_live(&self) -> bool {
        !self.observed.phase.has_ended() && self.observed.phase != Phase::Lost
    }

    /// Whether it still runs, although its stop began at least [`SLOW_STOP`] ago.
    #[must_use]
    pub fn is_slow_to_stop(&self, now: Time) -> bool {
        self.desired == Desired::Stop
            && self.is_live()
            && now.since(self.desired_since) >= SLOW_STOP
    }

    /// Whether it is healthy and should run.
    #[must_use]
    pub fn healthy(&self) -> bool {
        self.desired == Desired::Run && self.observed.phase == Phase::Healthy
    }

    /// Whether it occupies its slot: it is live and should run.
    #[must_use]
    pub fn holds_slot(&self) -> bool {
        self.desired == Desired::Run && self.is_live()
    }

    /// Returns its name in `ps` and in the logs.
    #[must_use]
    pub fn name(&self) -> String {
        format!("{}-{}", self.service, self.id)
    }
}
