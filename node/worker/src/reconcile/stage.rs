//! The state machine of a frontend on its worker: the stages, and the transitions that the outcomes
//! of actions cause.
//!
//! A frontend passes through its stages once. No transition leads from `Ended` to a process, so a
//! frontend cannot start twice; the control plane assigns a new one instead. The exception is
//! `Interrupted`: the node went down, no process is left, and the frontend starts from the
//! beginning. Outcomes that arrive late are ignored.
//!
//! Frontends outlive the agent, and the next agent adopts their processes.

use std::{collections::BTreeSet, time::Duration};

use fleet_local::clock::Now;
use fleet_model::Cause;
use fleet_model::process::assignment::Assignment;
use fleet_supervisor::ProcessExit;
use tokio::time::Instant;

use super::{
    action::{ProbeKind, StopReason},
    end::End,
    running::Running,
};
use crate::{artefacts::FetchError, launch::Step};

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Stage {
    /// The assignment is recorded, and no work has started.
    Accepted,
    /// The frontend was running when the node went down. It is restarted in place at `restart_at`,
    /// unless the control plane stops it first.
    Interrupted {
        restart_at: Instant,
    },
    /// The runtime is clearing its record of the previous run.
    Resetting,
    /// Its artefact is being fetched.
    Fetching {
        attempt: u32,
    },
    /// The last attempt failed; another will be made.
    FetchFailed {
        attempt: u32,
        reason: String,
        retry_at: Instant,
    },
    /// The artefact is unpacked in the cache.
    Fetched,
    /// Its init step is running. `in_flight` is false if the previous agent started the step.
    Initialising {
        in_flight: bool,
    },
    /// Its init step has succeeded.
    Initialised,
    /// The request to start the main process is in flight. An exit can arrive before the reply. It
    /// takes effect only after the reply, because the pending request could otherwise create the
    /// process again.
    Starting {
        exited: Option<ProcessExit>,
    },
    Running(Running),
    /// The process is being stopped. Its exit can also arrive before the reply.
    Stopping {
        pid: Option<u32>,
        stop_reason: StopReason,
        attempt: StopAttempt,
        exited: Option<ProcessExit>,
    },
    /// It has no process and will not get one.
    Ended(End),
    /// Its files are being removed.
    Cleaning(End),
    /// The removal failed and will be retried.
    CleanFailed {
        end: End,
        retry_at: Instant,
    },
    /// Its files are removed. Only its entry in the worker's state remains.
    Clean(End),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StopAttempt {
    InFlight,
    RetryAt(Instant),
}

/// The result of an action, or a spontaneous exit.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Outcome {
    Fetched,
    FetchFailed(FetchError),
    Started {
        pid: u32,
    },
    StartFailed {
        reason: Cause,
        exit: Option<ProcessExit>,
    },
    /// The init step has exited. `Err` if it could not be started.
    InitEnded(Result<ProcessExit, String>),
    /// The postStart hook has exited. `Err` if it could not be started.
    PostStarted(Result<ProcessExit, String>),
    Probed(ProbeKind, Result<(), String>),
    /// The result of [`ProbeKind::Listener`].
    Listed(BTreeSet<u16>),
    /// A starting container has passed its health check, and listens on these ports. One report must
    /// have both, or callers would be refused after its predecessor has been withdrawn.
    Passed(BTreeSet<u16>),
    /// The health check has passed, and `/` has this HTTP status or has not responded.
    Answered(Option<u16>),
    /// The process exited, for any reason.
    Exited(ProcessExit),
    /// A stop has completed.
    Stopped(ProcessExit),
    StopFailed {
        reason: String,
    },
    Cleaned,
    CleanFailed {
        reason: String,
    },
    /// The frontend can be started again.
    ResetDone,
    ResetFailed {
        reason: String,
    },
}

/// The delay before a failed stop, reset or cleanup is retried.
const RETRY: Duration = Duration::from_secs(1);

/// How long a restarted worker waits for the control plane before it restarts interrupted
/// frontends. This is longer than it takes to find an available leader.
pub(crate) const WAIT_FOR_CONTROL: Duration = Duration::from_secs(3);

/// Longest pause between two attempts to fetch.
const FETCH_RETRY_MAX: Duration = Duration::from_secs(30);

impl Stage {
    /// Returns the stage after `outcome`. A late outcome leaves the stage unchanged.
    pub(crate) fn after(self, outcome: Outcome, assignment: &Assignment, now: Now) -> Stage {
        match (self, outcome) {
            (Stage::Resetting, Outcome::ResetDone) => Stage::Accepted,
            (Stage::Resetting, Outcome::ResetFailed { .. }) => Stage::Interrupted {
                restart_at: now.instant + RETRY,
            },
            (Stage::Fetching { .. }, Outcome::Fetched) => Stage::Fetched,
            (Stage::Fetching { .. }, Outcome::FetchFailed(error)) if error.permanent => {
                Stage::Ended(End::failed(error.reason, None))
            }
            (Stage::Fetching { attempt }, Outcome::FetchFailed(error)) => Stage::FetchFailed {
                attempt,
                reason: error.reason,
                retry_at: now.instant + fetch_pause(attempt),
            },
            (Stage::Initialising { .. }, Outcome::InitEnded(ended)) => stage_after_init(ended),
            (Stage::Initialising { .. }, Outcome::StartFailed { reason, exit }) => {
                Stage::Ended(End::failed(reason, exit))
            }
            (Stage::Starting { exited: None }, Outcome::Started { pid }) => {
                Stage::Running(Running::begin(pid, assignment, now))
            }
            (Stage::Starting { exited: Some(exit) }, Outcome::Started { .. })
            | (Stage::Running(_), Outcome::Exited(exit)) => {
                Stage::Ended(End::unrequested(exit).with_port_hint(assignment))
            }
            (Stage::Starting { .. }, Outcome::StartFailed { reason, exit }) => {
                Stage::Ended(End::failed(reason, exit))
            }
            (Stage::Starting { .. }, Outcome::Exited(exit)) => {
                Stage::Starting { exited: Some(exit) }
            }
            (Stage::Running(running), Outcome::Probed(kind, result)) => {
                Stage::Running(running.probed(kind, result, assignment, now))
            }
            (Stage::Running(running), Outcome::Listed(ports)) => {
                Stage::Running(running.listed(&ports, assignment, now))
            }
            (Stage::Running(running), Outcome::Answered(status)) => {
                Stage::Running(running.answered(status, assignment, now))
            }
            (Stage::Running(running), Outcome::Passed(ports)) => {
                let running = running.listed(&ports, assignment, now);
                Stage::Running(running.probed(ProbeKind::Health, Ok(()), assignment, now))
            }
            (Stage::Running(running), Outcome::PostStarted(ended)) => {
                Stage::Running(running.post_started(ended))
            }
            (
                Stage::Stopping {
                    pid,
                    stop_reason,
                    mut attempt,
                    mut exited,
                },
                outcome,
            ) => {
                match outcome {
                    Outcome::Stopped(exit) => {
                        return Stage::Ended(stop_reason.end(exited.unwrap_or(exit)));
                    }
                    Outcome::StopFailed { .. } => {
                        attempt = StopAttempt::RetryAt(now.instant + RETRY)
                    }
                    Outcome::Exited(exit) => exited = Some(exit),
                    _ => {}
                }
                match (attempt, exited) {
                    // An exit takes effect only while no stop is in flight.
                    (StopAttempt::RetryAt(_), Some(exit)) => Stage::Ended(stop_reason.end(exit)),
                    (attempt, exited) => Stage::Stopping {
                        pid,
                        stop_reason,
                        attempt,
                        exited,
                    },
                }
            }
            (Stage::Cleaning(end), Outcome::Cleaned) => Stage::Clean(end),
            (Stage::Cleaning(end), Outcome::CleanFailed { .. }) => Stage::CleanFailed {
                end,
                retry_at: now.instant + RETRY,
            },
            (stage, _) => stage,
        }
    }

    /// Returns how the frontend ended, if it has.
    pub(crate) fn end(&self) -> Option<&End> {
        match self {
            Stage::Ended(end)
            | Stage::Cleaning(end)
            | Stage::CleanFailed { end, .. }
            | Stage::Clean(end) => Some(end),
            _ => None,
        }
    }

    pub(crate) fn running(&self) -> Option<&Running> {
        match self {
            Stage::Running(running) => Some(running),
            _ => None,
        }
    }

    /// Returns whether the main process might have been started and the frontend has not ended.
    pub(crate) fn start_requested(&self) -> bool {
        matches!(
            self,
            Stage::Starting { .. }
                | Stage::Running(_)
                | Stage::Stopping { .. }
                | Stage::Interrupted { .. }
                | Stage::Resetting
        )
    }

    /// Returns whether the init step may be running.
    pub(crate) fn init_requested(&self) -> bool {
        matches!(self, Stage::Initialising { .. })
    }

    /// Returns whether any process of the frontend may exist or is about to start.
    pub(crate) fn may_have_process(&self) -> bool {
        self.start_requested() || matches!(self, Stage::Initialising { .. } | Stage::Initialised)
    }
}

fn stage_after_init(ended: Result<ProcessExit, String>) -> Stage {
    match ended {
        // The init step did not fail. It was stopped because the node's lease expired, which it
        // needs for frontends that must not have two running copies.
        Ok(exit) if exit.lease_expired => Stage::Ended(End::unrequested(exit)),
        Ok(exit) => match exit.problem() {
            None => Stage::Initialised,
            Some(problem) => {
                let reason = format!("{} {problem}", Step::Init);
                Stage::Ended(End::failed(reason, Some(exit)))
            }
        },
        Err(reason) => Stage::Ended(End::failed(format!("{} {reason}", Step::Init), None)),
    }
}

/// Returns the pause before the next fetch: 1, 2, 4 ... 30 seconds.
fn fetch_pause(attempt: u32) -> Duration {
    Duration::from_secs(1 << attempt.min(5)).min(FETCH_RETRY_MAX)
}
