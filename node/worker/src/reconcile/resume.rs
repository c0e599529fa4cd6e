//! Restores frontends after a restart of the agent, from the ledger and the runtime's list of
//! processes.
//!
//! Nothing is started or stopped here. A running frontend keeps its process. One that ended because
//! the node went down is marked to be started again, unless it is a job or a singleton.

use fleet_local::clock::Now;
use fleet_model::{Cause, process::assignment::Assignment, process::frontend::Phase};

use super::{
    action::StopReason,
    end::End,
    frontend::Frontend,
    running::Running,
    stage::{Stage, StopAttempt, WAIT_FOR_CONTROL},
};
use crate::{
    assignment::{ValidationError, validate},
    attachment::Binding,
    ledger::LedgerFrontend,
    probe::Verdict,
    runtime::InventoryState,
};

/// Restores the frontend of a ledger entry, at the stage that matches `inventory_state`.
/// `same_boot` is false if the machine has rebooted or `fleetd stop` has run since an agent wrote
/// the ledger.
pub(crate) fn resume(
    mut stored: LedgerFrontend,
    inventory_state: Option<InventoryState>,
    same_boot: bool,
    now: Now,
) -> Result<Frontend, ValidationError> {
    stored.assignment = validate(stored.assignment)?;
    let index = stored.status.based_on_index;
    let phase = stored.status.phase;
    let since = stored.status.since_unix_ms;
    let started = match &inventory_state {
        Some(InventoryState::Running {
            started_unix_ms, ..
        }) => *started_unix_ms,
        _ => stored.started_unix_ms,
    };
    let stage = stage(&stored, inventory_state, same_boot, now);
    let mut frontend = Frontend::accept(stored.assignment, index, now);
    if stored.gone {
        frontend.remove(index);
    }
    frontend.ports.main = stored.port;
    frontend.ports.extra = stored.extra_ports;
    frontend.ports.loopback = stored.loopback_ports;
    frontend.ports.binding = stored.binding.unwrap_or(Binding::Node);
    Ok(frontend.resumed(stage, phase, since, started, now))
}

fn stage(
    stored: &LedgerFrontend,
    inventory_state: Option<InventoryState>,
    same_boot: bool,
    now: Now,
) -> Stage {
    let (assignment, status) = (&stored.assignment, &stored.status);
    let phase = status.phase;
    if matches!(phase, Phase::Stopped | Phase::Failed) {
        let exit = status.exit.clone();
        let requested = phase == Phase::Stopped;
        return Stage::Ended(End {
            requested,
            reason: status.reason.clone(),
            exit,
        });
    }
    // If the whole node went down, the frontend restarts in place. A singleton does not, because it
    // may have been replaced since.
    let node_was_down = match &inventory_state {
        Some(InventoryState::Exited(exit)) => exit.is_unobserved() || !same_boot,
        Some(InventoryState::OnlyStep { unobserved }) => *unobserved || !same_boot,
        Some(InventoryState::Running { .. }) => false,
        None => !same_boot,
    };
    let was_interrupted = node_was_down
        && (stored.init_requested || stored.start_requested)
        && phase != Phase::Stopping;
    // Do not restart a job: it may have run even if the runtime has no record of it.
    if was_interrupted && assignment.job.is_some() {
        return Stage::Ended(match inventory_state {
            Some(InventoryState::Exited(exit)) if !exit.is_unobserved() => End::unrequested(exit),
            _ => End::failed("ended when its node went down".to_owned(), None),
        });
    }
    if was_interrupted && !assignment.needs_lease() {
        return Stage::Interrupted {
            restart_at: now.instant + WAIT_FOR_CONTROL,
        };
    }
    // The init step was in progress. After a reboot, its result is lost.
    if stored.init_requested && !stored.start_requested {
        return match same_boot {
            true => Stage::Initialising { in_flight: false },
            false => Stage::Ended(end_without_status(phase, same_boot)),
        };
    }
    match inventory_state {
        Some(InventoryState::Running {
            pid,
            started_unix_ms,
        }) => running(pid, started_unix_ms, phase, &status.reason, assignment, now),
        Some(InventoryState::Exited(exit)) => Stage::Ended(match phase {
            Phase::Stopping => stop_reason(&status.reason).end(exit),
            // A singleton that a shutdown has stopped.
            _ if !same_boot && !exit.is_unobserved() => End::interrupted(),
            _ => End::unrequested(exit),
        }),
        // The frontend was stopping, and its init step or a hook (a command that runs beside the
        // main process) still has to be stopped.
        Some(InventoryState::OnlyStep { .. }) if phase == Phase::Stopping => {
            stopping(None, &status.reason, now)
        }
        // The start request never reached the runtime, which would otherwise still list the
        // process. Start from the beginning. If the request is still in flight, repeating it is
        // harmless.
        None | Some(InventoryState::OnlyStep { .. })
            if stored.started_unix_ms == 0 && phase != Phase::Stopping =>
        {
            Stage::Accepted
        }
        None | Some(InventoryState::OnlyStep { .. }) => {
            Stage::Ended(end_without_status(phase, same_boot))
        }
    }
}

/// Resumes a running process with its last known health, so that a restart of the agent does not
/// remove it from routing.
fn running(
    pid: u32,
    started_unix_ms: u64,
    phase: Phase,
    reason: &Cause,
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

/// Repeats a stop that the previous agent began, because the control plane may not request it
/// again.
fn stopping(pid: Option<u32>, reason: &Cause, now: Now) -> Stage {
    Stage::Stopping {
        pid,
        stop_reason: stop_reason(reason),
        attempt: StopAttempt::RetryAt(now.instant),
        exited: None,
    }
}

/// In phase `Stopping`, an empty `reason` means that the stop was requested; otherwise it names the
/// failure that caused the stop.
fn stop_reason(reason: &Cause) -> StopReason {
    match reason.is_empty() {
        true => StopReason::Requested,
        false => StopReason::Failed(reason.to_string()),
    }
}

fn end_without_status(phase: Phase, same_boot: bool) -> End {
    let reason = match same_boot {
        true => "exited with an unknown status while the agent was down",
        false => "ended when the machine was restarted",
    };
    End {
        requested: phase == Phase::Stopping,
        reason: reason.into(),
        exit: None,
    }
}
