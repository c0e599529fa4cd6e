//! Putting together what the ledger remembers and what the runtime finds, after the agent was
//! away. Nothing is started or stopped here: a frontend that runs is taken as it is, one that ended with
//! the whole node is marked to be started again.

use fleet_proto::{internal as stored, internal as wire};

use super::exit::Exit;
use super::frontend::Frontend;
use super::observed::Phase;
use super::running::Running;
use super::stage::{CONTROL_FIRST, End, Stage, StopAttempt, Why};
use crate::assignment::{Assignment, Unusable};
use crate::probe::Verdict;
use fleet_local::clock::Now;

/// What the runtime knows of a frontend.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Found {
    Running {
        pid: u32,
        started_unix_ms: u64,
    },
    Exited(Exit),
    /// One of its steps and no process of its own. `unseen`: the step ended, and nobody knows how.
    OnlyStep {
        unseen: bool,
    },
}

/// The frontend that `stored` describes, at the stage that `found` proves.
pub(crate) fn resume(
    stored: stored::LedgerFrontend,
    found: Option<Found>,
    same_boot: bool,
    now: Now,
) -> Result<Frontend, Unusable> {
    let assignment = stored.assignment.ok_or(Unusable::Missing("content"))?;
    let assignment = Assignment::try_from(assignment)?;
    let observed = stored.observed.unwrap_or_default();
    let index = observed.based_on_index;
    let phase = Phase::from(observed.phase());
    let since = observed.since_unix_ms;
    let started = match &found {
        Some(Found::Running {
            started_unix_ms, ..
        }) => *started_unix_ms,
        _ => stored.started_unix_ms,
    };
    let asked = Asked {
        init: stored.init_asked,
        start: stored.start_asked,
        seen_running: started != 0,
    };
    let stage = stage(&observed, asked, found, same_boot, &assignment, now);
    let mut frontend = Frontend::accept(assignment, index, now);
    if stored.gone {
        frontend.remove(index);
    }
    frontend.port = u16::try_from(stored.port).ok().filter(|port| *port != 0);
    Ok(frontend.resumed(stage, phase, since, started, now))
}

/// What an agent that is gone had asked the runtime for, or was about to.
#[derive(Clone, Copy)]
struct Asked {
    init: bool,
    start: bool,
    /// It was told that the frontend runs.
    seen_running: bool,
}

fn stage(
    observed: &wire::FrontendObserved,
    asked: Asked,
    found: Option<Found>,
    same_boot: bool,
    assignment: &Assignment,
    now: Now,
) -> Stage {
    let phase = Phase::from(observed.phase());
    if matches!(phase, Phase::Stopped | Phase::Failed) {
        let exit = observed.exit.clone().map(Exit::from);
        let asked = phase == Phase::Stopped;
        return Stage::Ended(End {
            asked,
            reason: observed.reason.clone(),
            exit,
        });
    }
    // The node went down, and with it everything that ran. Of a singleton there may be another by
    // now: it is control that starts one again.
    let down = match &found {
        Some(Found::Exited(exit)) => exit.unseen() || !same_boot,
        Some(Found::OnlyStep { unseen }) => *unseen || !same_boot,
        Some(Found::Running { .. }) => false,
        None => !same_boot,
    };
    let starting_again = down && (asked.init || asked.start) && phase != Phase::Stopping;
    // A job may have run even if the runtime has no record of it.
    if starting_again && assignment.job.is_some() {
        return Stage::Ended(match found {
            Some(Found::Exited(exit)) if !exit.unseen() => End::by_itself(exit),
            _ => End::failed("ended when its node went down".to_owned(), None),
        });
    }
    if starting_again && !assignment.singleton {
        return Stage::Lapsed {
            due: now.instant + CONTROL_FIRST,
        };
    }
    // What is found of it is its step. A machine that was restarted has forgotten that.
    if asked.init && !asked.start {
        return match same_boot {
            true => Stage::Initialising { in_flight: false },
            false => Stage::Ended(lost(phase, same_boot)),
        };
    }
    match found {
        Some(Found::Running {
            pid,
            started_unix_ms,
        }) => running(
            pid,
            started_unix_ms,
            phase,
            &observed.reason,
            assignment,
            now,
        ),
        Some(Found::Exited(exit)) => Stage::Ended(ended(phase, &observed.reason, exit)),
        // The step of one that was told to stop has to be stopped, too.
        Some(Found::OnlyStep { .. }) if phase == Phase::Stopping => {
            stopping(None, &observed.reason, now)
        }
        // The runtime remembers whatever it started until it is told to forget. So it was never asked;
        // and if the question is still on its way, asking again starts nothing twice.
        None | Some(Found::OnlyStep { .. }) if !asked.seen_running && phase != Phase::Stopping => {
            Stage::Accepted
        }
        None | Some(Found::OnlyStep { .. }) => Stage::Ended(lost(phase, same_boot)),
    }
}

/// A process found running goes on as it was last seen, so that being away for a moment takes
/// nothing out of routing.
fn running(
    pid: u32,
    started_unix_ms: u64,
    phase: Phase,
    reason: &str,
    assignment: &Assignment,
    now: Now,
) -> Stage {
    if phase == Phase::Stopping {
        return stopping(Some(pid), reason, now);
    }
    let verdict = match phase {
        Phase::Healthy => Verdict::Healthy,
        Phase::Unhealthy => Verdict::Unhealthy,
        _ => Verdict::Starting,
    };
    let since = Now {
        instant: now.instant,
        unix_ms: started_unix_ms,
    };
    Stage::Running(Running::resumed(
        pid,
        since,
        verdict,
        assignment,
        now.instant,
    ))
}

/// Told to end before we went away; whoever asked may not ask again, so we do.
fn stopping(pid: Option<u32>, reason: &str, now: Now) -> Stage {
    let why = match reason {
        "" => Why::Asked,
        reason => Why::Failed(reason.to_owned()),
    };
    Stage::Stopping {
        pid,
        why,
        attempt: StopAttempt::RetryAt(now.instant),
        exited: None,
    }
}

fn ended(phase: Phase, reason: &str, exit: Exit) -> End {
    match (phase, reason) {
        (Phase::Stopping, "") => End {
            asked: true,
            reason: String::new(),
            exit: Some(exit),
        },
        (Phase::Stopping, reason) => End::failed(reason.to_owned(), Some(exit)),
        _ => End::by_itself(exit),
    }
}

fn lost(phase: Phase, same_boot: bool) -> End {
    let reason = match same_boot {
        true => "ended while the agent was away, and nobody saw how",
        false => "ended when the machine was restarted",
    };
    End {
        asked: phase == Phase::Stopping,
        reason: reason.to_owned(),
        exit: None,
    }
}
