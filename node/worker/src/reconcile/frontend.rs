//! The desired and the current state of one frontend.
//!
//! The current state is a [`Stage`] of the worker's state machine. The control plane sees only the
//! coarser [`Phase`].

use std::time::Duration;

use fleet_local::clock::Now;
use fleet_model::{
    Cause,
    process::assignment::HealthCheck,
    process::assignment::{Assignment, Desired, FrontendStatus},
    process::frontend::{ListeningPorts, Phase},
};
use tokio::time::Instant;

use super::{
    action::{Action, Next, StopReason},
    end::End,
    listeners::ListenerSearch,
    next::{DesiredState, begin, next, waits_for_lease},
    ports::ChosenPorts,
    stage::{Outcome, Stage, StopAttempt},
};
use crate::{probe::Verdict, runtime::InventoryState};

#[derive(Clone, Debug)]
pub(crate) struct Frontend {
    /// The leader's description of what to run.
    pub(crate) assignment: Assignment,
    /// The desired state. It only moves forward: `Run`, `Stop`, `Gone` (no longer assigned to this
    /// worker).
    desired: DesiredState,
    stage: Stage,
    /// Chosen when the frontend starts, and reserved until the frontend has ended.
    pub(crate) ports: ChosenPorts,
    /// When its phase last changed.
    since_unix_ms: u64,
    /// When its process was started, or 0.
    started_unix_ms: u64,
    /// The Raft log index of the last message from the leader that mentioned this frontend.
    based_on_index: u64,
    /// It is being stopped with its node. Its stage no longer changes, so that the next agent finds
    /// it interrupted instead of ended.
    stops_with_node: bool,
}

impl Frontend {
    /// Creates the state for a new assignment. `index` is the Raft log index of its message.
    pub(crate) fn accept(assignment: Assignment, index: u64, now: Now) -> Self {
        // A job must start at most once. The leader sets `may_start` only after this worker has
        // reported the job. So if a new assignment has it set, the worker has lost its record, and
        // the job may already have run.
        let stage = if assignment.job.is_some_and(|job| job.may_start) {
            let reason = "may have run, but its worker has lost the record of it";
            Stage::Ended(End::failed(reason.to_owned(), None))
        } else {
            Stage::Accepted
        };
        Self {
            desired: desired_state_of(&assignment),
            assignment,
            stage,
            ports: ChosenPorts::default(),
            since_unix_ms: now.unix_ms,
            started_unix_ms: 0,
            based_on_index: index,
            stops_with_node: false,
        }
    }

    /// Restores the stage that an earlier agent had reached. `previous` is the last recorded phase,
    /// `since` the time at which it began, and `started` the start time of the process. Both times
    /// are in Unix milliseconds.
    pub(crate) fn resumed(
        self,
        stage: Stage,
        previous: Phase,
        since: u64,
        started: u64,
        now: Now,
    ) -> Self {
        let mut frontend = Self {
            since_unix_ms: since,
            // A new process will be started.
            started_unix_ms: match stage {
                Stage::Interrupted { .. } => 0,
                _ => started,
            },
            stage,
            ..self
        };
        if frontend.phase() != previous {
            frontend.since_unix_ms = now.unix_ms;
        }
        frontend
    }

    /// Handles a frontend whose process exists but is not in the worker's state file. A running
    /// main process is stopped: its port is unknown, so it cannot be checked or reached.
    pub(crate) fn found_unrecorded(self, inventory_state: InventoryState, now: Now) -> Self {
        let reason = "was stopped because the worker lost its record of the port".to_owned();
        let stage = match inventory_state {
            // Only an init command or a hook exists, so the main process can still be started.
            InventoryState::OnlyStep { .. } => Stage::Accepted,
            InventoryState::Exited(exit) => Stage::Ended(End::failed(exit.cause(), Some(exit))),
            InventoryState::Running { pid, .. } => Stage::Stopping {
                pid: Some(pid),
                stop_reason: StopReason::Failed(reason),
                attempt: StopAttempt::RetryAt(now.instant),
                exited: None,
            },
        };
        Self { stage, ..self }
    }

    /// Applies a newer assignment. The desired state only moves forward, so a stopped frontend does
    /// not run again.
    pub(crate) fn reassign(&mut self, assignment: Assignment, index: u64, now: Now) {
        self.desired = self.desired.max(desired_state_of(&assignment));
        // A second stop moves the deadline of the first forward, and sends no further signal.
        if assignment.long_grace < self.assignment.long_grace
            && let Stage::Stopping {
                attempt,
                exited: None,
                ..
            } = &mut self.stage
        {
            *attempt = StopAttempt::RetryAt(now.instant);
        }
        self.assignment = assignment;
        self.based_on_index = index;
    }

    pub(crate) fn remove(&mut self, index: u64) {
        self.desired = DesiredState::Gone;
        self.based_on_index = index;
    }

    pub(crate) fn desired_state(&self) -> DesiredState {
        self.desired
    }

    pub(crate) fn stage(&self) -> &Stage {
        &self.stage
    }

    pub(crate) fn started_unix_ms(&self) -> u64 {
        self.started_unix_ms
    }

    /// Returns what to do next. `lease` is the end of this node's lease.
    pub(crate) fn next(&self, lease: Option<Instant>, now: Now) -> Next {
        let Self {
            desired,
            stage,
            assignment,
            ..
        } = self;
        match waits_for_lease(*desired, stage, assignment, lease, now.instant) {
            true => Next::Idle,
            false => next(*desired, stage, assignment, now.instant),
        }
    }

    /// Records that `action` has been started.
    pub(crate) fn begin(&mut self, action: &Action, now: Now) {
        self.change(now, |stage, _| begin(stage, action));
    }

    /// Lets a frontend that went down with its node restart now, because the leader has confirmed
    /// its assignment.
    pub(crate) fn confirm_assignment(&mut self, now: Now) {
        if let Stage::Interrupted { restart_at } = &mut self.stage {
            *restart_at = (*restart_at).min(now.instant);
        }
    }

    /// Prepares the stop of a frontend whose node shuts down. A job does not start again, so its
    /// exit is reported as usual.
    pub(crate) fn begin_shutdown(&mut self) {
        self.stops_with_node =
            self.assignment.job.is_none() && !matches!(self.stage, Stage::Stopping { .. });
    }

    pub(crate) fn record_outcome(&mut self, outcome: Outcome, now: Now) {
        if self.stops_with_node {
            return;
        }
        self.change(now, |stage, assignment| {
            stage.after(outcome, assignment, now)
        });
        if let (Stage::Running(running), 0) = (&self.stage, self.started_unix_ms) {
            self.started_unix_ms = running.since.unix_ms;
        }
    }

    pub(super) fn home_page_due(&self, check: &HealthCheck, now: Instant) -> Option<Duration> {
        self.stage.running()?.home_page_due(check, now)
    }

    /// Returns the status to report. `host` is the node's advertised host.
    pub(crate) fn status(&self, host: &str) -> FrontendStatus {
        let (extra, running) = (self.ports.extra.iter(), self.stage.running());
        FrontendStatus {
            id: self.assignment.id,
            incarnation: self.assignment.incarnation,
            phase: self.phase(),
            address: self
                .ports
                .main
                .map(|port| address(host, port))
                .unwrap_or_default(),
            ports: extra
                .map(|(port, at)| (*port, address(host, *at)))
                .collect(),
            pid: match &self.stage {
                Stage::Running(running) => Some(running.pid),
                Stage::Stopping { pid, .. } => *pid,
                _ => None,
            },
            since_unix_ms: self.since_unix_ms,
            exit: self.stage.end().and_then(|end| end.exit.clone()),
            reason: self.reason(),
            based_on_index: self.based_on_index,
            home_status: running.and_then(|running| running.home.status),
            listens: self.listens(),
        }
    }

    /// A starting container without a report counts as listening on all ports. So one whose process
    /// does not exist yet reports that it has none.
    fn listens(&self) -> Option<ListeningPorts> {
        if let Some(running) = self.stage.running() {
            return running.listeners.as_ref()?.report();
        }
        let is_starting = self.phase() == Phase::Starting;
        (is_starting && ListenerSearch::applies_to(&self.assignment)).then(ListeningPorts::default)
    }

    pub(crate) fn phase(&self) -> Phase {
        match &self.stage {
            // This phase ends its routing, but keeps its slot.
            _ if self.stops_with_node => Phase::Starting,
            Stage::Accepted => Phase::Assigned,
            Stage::Fetching { .. } | Stage::FetchFailed { .. } => Phase::Fetching,
            Stage::Interrupted { .. }
            | Stage::Resetting
            | Stage::Fetched
            | Stage::Initialising { .. }
            | Stage::Initialised
            | Stage::Starting { .. } => Phase::Starting,
            Stage::Running(running) => match running.health.verdict() {
                Verdict::Starting => Phase::Starting,
                Verdict::Healthy => Phase::Healthy,
                Verdict::Unhealthy => Phase::Unhealthy,
            },
            Stage::Stopping { .. } => Phase::Stopping,
            Stage::Ended(end)
            | Stage::Cleaning(end)
            | Stage::CleanFailed { end, .. }
            | Stage::Clean(end) => match end.requested {
                true => Phase::Stopped,
                false => Phase::Failed,
            },
        }
    }

    fn reason(&self) -> Cause {
        match &self.stage {
            _ if self.stops_with_node => "its node is stopping".into(),
            Stage::FetchFailed { reason, .. } => reason.into(),
            Stage::Initialising { .. } => "running its init step".into(),
            Stage::Interrupted { .. } | Stage::Resetting => "its node was down".into(),
            Stage::Running(running) => running.reason().unwrap_or_default().into(),
            Stage::Stopping {
                stop_reason: StopReason::Failed(reason),
                ..
            } => reason.into(),
            _ => self
                .stage
                .end()
                .map(|end| end.reason.clone())
                .unwrap_or_default(),
        }
    }

    fn change(&mut self, now: Now, step: impl FnOnce(Stage, &Assignment) -> Stage) {
        let before = self.phase();
        let stage = std::mem::replace(&mut self.stage, Stage::Accepted);
        self.stage = step(stage, &self.assignment);
        if self.phase() != before {
            self.since_unix_ms = now.unix_ms;
        }
    }
}

fn desired_state_of(assignment: &Assignment) -> DesiredState {
    match assignment.desired {
        Desired::Run => DesiredState::Run,
        Desired::Stop => DesiredState::Stop,
    }
}

/// Returns `host:port`, with brackets for an IPv6 address.
pub(crate) fn address(host: &str, port: u16) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::assignment::testing;

    #[test]
    fn a_container_listens_on_no_port_before_its_process_exists() {
        let now = Now {
            instant: Instant::now(),
            unix_ms: 1,
        };
        let listens = |assignment, stage| {
            let accepted = Frontend::accept(assignment, 1, now);
            Frontend { stage, ..accepted }.status("node").listens
        };
        let initialising = Stage::Initialising { in_flight: true };
        for stage in [
            Stage::Fetched,
            initialising,
            Stage::Starting { exited: None },
        ] {
            let no_port = Some(ListeningPorts::default());
            assert_eq!(listens(testing::container(1), stage.clone()), no_port);
            assert_eq!(listens(testing::assignment(1), stage), None);
        }
    }
}
