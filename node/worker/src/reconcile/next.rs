//! Decides the next action for one frontend, from its desired state, its stage and the time.

use fleet_model::process::assignment::Assignment;
use tokio::time::Instant;

use super::{
    action::{Action, Next, StopReason},
    end::End,
    stage::{Stage, StopAttempt},
};

/// The desired state. It only moves forward, in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DesiredState {
    Run,
    Stop,
    /// The control plane has removed the frontend, so its files are removed too.
    Gone,
}

/// Returns whether a singleton has to wait for the node's lease. Without a valid lease, a
/// replacement may be running on another node.
pub(crate) fn waits_for_lease(
    desired: DesiredState,
    stage: &Stage,
    assignment: &Assignment,
    lease: Option<Instant>,
    now: Instant,
) -> bool {
    desired == DesiredState::Run
        && assignment.needs_lease()
        && matches!(stage, Stage::Fetched | Stage::Initialised)
        && lease.is_none_or(|until| until <= now)
}

pub(crate) fn next(
    desired: DesiredState,
    stage: &Stage,
    assignment: &Assignment,
    now: Instant,
) -> Next {
    let should_run = desired == DesiredState::Run;
    match stage {
        Stage::Accepted
        | Stage::Fetching { .. }
        | Stage::FetchFailed { .. }
        | Stage::Fetched
        | Stage::Initialised
            if !should_run =>
        {
            Next::Do(Action::End(End::never_started()))
        }
        Stage::Interrupted { .. } if !should_run => Next::Do(Action::End(End::interrupted())),
        Stage::Interrupted { restart_at } => do_when_due(*restart_at, now, Action::Reset),
        Stage::Accepted => Next::Do(Action::Fetch),
        Stage::FetchFailed { retry_at, .. } => do_when_due(*retry_at, now, Action::Fetch),
        // A job waits until the leader has committed that it starts on this node.
        Stage::Fetched if assignment.job.is_some_and(|job| !job.may_start) => Next::Idle,
        Stage::Fetched if assignment.init_step.is_some() => Next::Do(Action::Init),
        Stage::Fetched | Stage::Initialised => Next::Do(Action::Start),
        Stage::Running(_) | Stage::Initialising { .. } if !should_run => {
            Next::Do(Action::Stop(StopReason::Requested))
        }
        // The step was started before this worker restarted, so nothing waits for its result yet.
        Stage::Initialising { in_flight: false } => Next::Do(Action::Init),
        Stage::Running(running) => running.next(assignment, now),
        Stage::Stopping {
            stop_reason,
            attempt: StopAttempt::RetryAt(at),
            ..
        } => do_when_due(*at, now, Action::Stop(stop_reason.clone())),
        Stage::Ended(_) if desired == DesiredState::Gone => Next::Do(Action::Clean),
        Stage::CleanFailed { retry_at, .. } => do_when_due(*retry_at, now, Action::Clean),
        Stage::Clean(_) => Next::Forget,
        Stage::Fetching { .. }
        | Stage::Resetting
        | Stage::Initialising { in_flight: true }
        | Stage::Starting { .. }
        | Stage::Stopping {
            attempt: StopAttempt::InFlight,
            ..
        }
        | Stage::Ended(_)
        | Stage::Cleaning(_) => Next::Idle,
    }
}

/// Returns the stage while `action` is in flight.
pub(crate) fn begin(stage: Stage, action: &Action) -> Stage {
    match (stage, action) {
        (Stage::Interrupted { .. }, Action::Reset) => Stage::Resetting,
        (Stage::Accepted, Action::Fetch) => Stage::Fetching { attempt: 0 },
        (Stage::FetchFailed { attempt, .. }, Action::Fetch) => Stage::Fetching {
            attempt: attempt.saturating_add(1),
        },
        (Stage::Fetched | Stage::Initialising { .. }, Action::Init) => {
            Stage::Initialising { in_flight: true }
        }
        (Stage::Fetched | Stage::Initialised, Action::Start) => Stage::Starting { exited: None },
        (Stage::Running(mut running), Action::PostStart) => {
            running.post_start_pending = false;
            Stage::Running(running)
        }
        (Stage::Running(running), Action::Probe(kind)) => Stage::Running(running.probing(*kind)),
        (Stage::Running(running), Action::Stop(stop_reason)) => {
            stopping(Some(running.pid), stop_reason)
        }
        (Stage::Initialising { .. }, Action::Stop(stop_reason)) => stopping(None, stop_reason),
        (Stage::Stopping { pid, .. }, Action::Stop(stop_reason)) => stopping(pid, stop_reason),
        (
            Stage::Accepted
            | Stage::Interrupted { .. }
            | Stage::Fetching { .. }
            | Stage::FetchFailed { .. }
            | Stage::Fetched
            | Stage::Initialised,
            Action::End(end),
        ) => Stage::Ended(end.clone()),
        (Stage::Ended(end) | Stage::CleanFailed { end, .. }, Action::Clean) => Stage::Cleaning(end),
        // `next` returns no other combination.
        (stage, _) => stage,
    }
}

fn stopping(pid: Option<u32>, stop_reason: &StopReason) -> Stage {
    Stage::Stopping {
        pid,
        stop_reason: stop_reason.clone(),
        attempt: StopAttempt::InFlight,
        exited: None,
    }
}

fn do_when_due(at: Instant, now: Instant, action: Action) -> Next {
    if at <= now {
        Next::Do(action)
    } else {
        Next::Until(at)
    }
}
