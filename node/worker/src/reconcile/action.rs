//! The actions that a worker's reconciler takes to bring a frontend into the state that the leader
//! wants.

use fleet_supervisor::ProcessExit;
use tokio::time::Instant;

use super::end::End;

/// [`begin`](super::next::begin) starts an action. Each action except `End` produces one outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Downloads the frontend's code or image layers into the cache.
    Fetch,
    /// Clears the record of the frontend's previous process, so that it can start again.
    Reset,
    /// Runs the init step, or waits for the one that was already started.
    Init,
    Start,
    /// Runs the manifest's postStart hook, a command that follows the start of the main process.
    PostStart,
    Probe(ProbeKind),
    Stop(StopReason),
    /// Ends a frontend that has no process. This changes only the reconciler's state.
    End(End),
    /// Removes the files and records of a frontend that has ended.
    Clean,
}

/// What the reconciler does next for one frontend.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    Do(Action),
    /// Wait until this time or the next event.
    Until(Instant),
    /// Wait for the next event.
    Idle,
    /// Remove the frontend from the state, in memory and on disk.
    Forget,
}

/// Selects one of the checks of a frontend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProbeKind {
    Startup,
    Health,
    Liveness,
    /// On which ports a container listens. The result is only reported.
    Listener,
}

/// The schedule of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProbeState {
    InFlight,
    DueAt(Instant),
    /// No check will follow.
    Finished,
}

/// Why a running frontend was stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum StopReason {
    /// The control plane requested the stop.
    Requested,
    /// The frontend failed, usually by not becoming healthy in time. The text is the reason, such
    /// as the result of the last check.
    Failed(String),
}

impl StopReason {
    pub(super) fn end(self, exit: ProcessExit) -> End {
        match self {
            Self::Requested => End::stopped("", Some(exit)),
            Self::Failed(reason) => End::failed(reason, Some(exit)),
        }
    }
}
