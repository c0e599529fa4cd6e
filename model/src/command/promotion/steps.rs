//! Applies the steps of a promotion that the planner proposes: replacing frontends (`roll`), making
//! the new release active (`settle`), completing the promotion, and rolling it back (`revert`).

use imbl::OrdMap;

use super::{max_stop_time, record_app_status};
use crate::command::stateful;
use crate::{
    State,
    app::rollout::{DEADLINE, Phase, Rollout},
    app::{environment::LoadedStatus, release::Outcome},
    cause,
    cluster::event::{self, ROLLOUT_STATUS},
    command::status::{change_status, set_phase, set_status, touch},
    command::{Advance, Rejection, base, release, rollout::set_active_release},
    ids::{EnvironmentKey, LoadedKey, ServiceName},
    process::health::LOAD_DEADLINE,
    rollout::canary,
    rollout::{rolling, standby},
    state::Group,
    state::replay::Old,
    time::Millis,
};

/// From the planner: the next step of a promotion.
pub(in crate::command) fn advance(
    state: &mut State,
    key: &EnvironmentKey,
    rollout: &Rollout,
    step: Advance,
) -> Result<(), Rejection> {
    match step {
        Advance::RollingStep => roll(state, key, rollout),
        Advance::Replaced if rolling::replaced(state, rollout) => settle(state, key, rollout),
        Advance::Canary(step) => {
            crate::command::canary::apply(state, key, step, &crate::builtin::system_actor())
                .map(drop)
        }
        Advance::GuardPeriodEnded => complete(state, key, rollout),
        Advance::Revert { reason } => revert(state, key, rollout, reason, Outcome::Failed),
        Advance::Reverted => reverted(state, key, rollout),
        _ => Err(stale(key)),
    }
}

fn stale(key: &EnvironmentKey) -> Rejection {
    Rejection::stale(format_args!("the promotion in {key}"))
}

/// Computes the step again from the committed state, so that the bounds hold even if the plan is
/// stale.
fn roll(state: &mut State, key: &EnvironmentKey, rollout: &Rollout) -> Result<(), Rejection> {
    let changes = canary::step(state, rollout).unwrap_or_else(|| rolling::step(state, rollout));
    if changes.is_empty() {
        return Err(stale(key));
    }
    // The id and the revision are log indexes. They are equal until the first change of the
    // rollout.
    if rollout.phase == Phase::Rolling && rollout.revision == rollout.id.0 {
        record_app_status(state, key, "Pending", "Updating");
    }
    // Without room, the frontends start one after the other.
    let is_cramped =
        !state.replays(Old::ROLLOUTS_IGNORE_CAPACITY) && standby::displaced(state, rollout) > 0;
    let deadline = is_cramped.then(|| state.now.plus(LOAD_DEADLINE));
    let index = state.index;
    for change in changes {
        let Some(loaded) = state.loaded.get_mut(&change.loaded) else {
            continue;
        };
        let before = loaded.desired.insert(change.service.clone(), change.count);
        loaded.revision = index;
        let direction = if before < Some(change.count) {
            "up"
        } else {
            "down"
        };
        let message = format!(
            "Scaled {direction} {} of {} to {}",
            change.service, change.loaded.release, change.count
        );
        let event = event::scaling::deploy_step(&change.loaded.release, change.count, message);
        state.record_system(key, change.service.as_str(), event);
    }
    if let Some(rollout) = state.rollouts.get_mut(key) {
        rollout.revision = index;
        rollout.deadline = rollout.deadline.max(deadline.unwrap_or_default());
    }
    Ok(())
}

/// Makes the incoming release active once it has enough healthy frontends and the outgoing one is
/// scaled down to its standby frontends.
fn settle(state: &mut State, key: &EnvironmentKey, rollout: &Rollout) -> Result<(), Rejection> {
    set_active_release(state, key, rollout)?;
    if let (Some(incoming), Some(roll)) = (rollout.incoming_key(), rollout.rolling_update())
        && !roll.autoscaled.targets.is_empty()
    {
        // The rolling update ends here, so start the remaining frontends that autoscaling added.
        set_counts(state, &incoming, &roll.targets);
    }
    touch(state, key);
    let route_version = state.reroute(key);
    record_app_status(state, key, "Updating", "Running");
    let guard = state.guard_period(rollout);
    if guard.0 > 0 {
        let message = format!("Checking the new release for {guard}");
        state.record_system(key, ROLLOUT_STATUS, event::deploy::checking(message));
    }
    let until = state.now.plus(guard);
    set_phase(
        state,
        key,
        Phase::Guarding {
            route_version,
            until,
        },
    )?;
    let warnings = state.rollouts.get(key).map(|r| standby::warnings(state, r));
    for warning in warnings.into_iter().flatten() {
        state.record_system(key, ROLLOUT_STATUS, event::deploy::standby_reduced(warning));
    }
    Ok(())
}

fn complete(state: &mut State, key: &EnvironmentKey, rollout: &Rollout) -> Result<(), Rejection> {
    let Phase::Guarding { route_version, .. } = rollout.phase else {
        return Err(stale(key));
    };
    set_phase(state, key, Phase::Complete { route_version })?;
    if let Some(outgoing) = rollout.outgoing_key() {
        set_status(state, &outgoing, LoadedStatus::Unloading);
    }
    if let (Some(incoming), Some(roll)) = (rollout.incoming_key(), rollout.rolling_update()) {
        // The scaling limits, and with them the targets, may have changed during the guard period.
        set_counts(state, &incoming, &roll.targets);
    }
    release::mark_known_good(state, rollout.incoming.as_ref());
    release::delete_old(state, key);
    touch(state, key);
    state.reroute(key);
    if let Some(id) = &rollout.incoming {
        let label = state.release_label(id);
        let message = format!("release {label} is active in {}", key.name);
        state.record_system(key, id.as_str(), event::deploy::succeeded(id, message));
    }
    Ok(())
}

/// Starts the rollback of a promotion and records `outcome` for the incoming release. If that
/// release is already active, [`Outcome::Reverted`] is recorded instead.
pub(super) fn revert(
    state: &mut State,
    key: &EnvironmentKey,
    rollout: &Rollout,
    mut reason: String,
    mut outcome: Outcome,
) -> Result<(), Rejection> {
    let Some(roll) = rollout.rolling_update() else {
        return Err(stale(key));
    };
    if let Some((incoming, outgoing)) = rollout.incoming_key().zip(rollout.outgoing_key()) {
        // Only a user who rolls an active release back asks for the old images.
        if outcome == Outcome::Failed || !matches!(rollout.phase, Phase::Guarding { .. }) {
            for service in stateful::keep_images(state, &incoming, &outgoing) {
                reason +=
                    &format!("\n{service} keeps its new image, which may have converted its data");
            }
        }
        stateful::hand_over(state, &incoming, &outgoing);
    }
    if matches!(rollout.phase, Phase::Guarding { .. }) {
        if let Some(outgoing) = rollout.outgoing_key() {
            change_status(state, &outgoing, LoadedStatus::Active)?;
            crate::command::timer::activate(state, &outgoing);
            // `base` tracks the build and the variables from which the next release is created.
            base::restore(state, &outgoing.release);
        }
        if let Some(incoming) = &rollout.incoming {
            base::deactivate(state, incoming);
        }
        outcome = Outcome::Reverted;
        if let Some(environment) = state.environments.get_mut(key) {
            environment.active = rollout.outgoing.clone();
            environment.previous = roll.previous.clone();
        }
    }
    if let Some(incoming) = rollout.incoming_key() {
        change_status(state, &incoming, LoadedStatus::Deactivating)?;
        base::discard(state, &incoming.release, outcome);
    }
    keep_remaining_frontends(state, rollout);
    set_phase(
        state,
        key,
        Phase::Reverting {
            reason: reason.clone(),
        },
    )?;
    let deadline = state
        .now
        .plus(DEADLINE)
        .plus(rollback_stop_time(state, rollout));
    if let Some(rollout) = state.rollouts.get_mut(key) {
        rollout.deadline = deadline;
    }
    touch(state, key);
    state.reroute(key);
    record_rollback_event(state, rollout, &reason);
    record_app_status(state, key, "Updating", "Rollback");
    Ok(())
}

fn record_rollback_event(state: &mut State, rollout: &Rollout, reason: &str) {
    let Some(incoming) = &rollout.incoming else {
        return;
    };
    // The frontend's last output stays in the rollout.
    let cause = cause::summary(reason);
    let event = match &rollout.outgoing {
        Some(to) => {
            let message = format!("Rolled back to {}: {cause}", state.release_label(to));
            event::deploy::rolled_back(incoming, to, cause, message)
        }
        None => {
            let message = format!("Release {} failed: {cause}", state.release_label(incoming));
            event::deploy::failed(incoming, cause, message)
        }
    };
    let key = &rollout.environment;
    state.record_system(key, incoming.as_str(), event);
}

/// Returns how long a rollback may wait for frontends to stop: those of the incoming release, and
/// those of the outgoing one that are already stopping.
fn rollback_stop_time(state: &State, rollout: &Rollout) -> Millis {
    let loaded = |key: Option<LoadedKey>| state.loaded.get(&key?);
    let (Some(roll), Some(incoming), Some(environment)) = (
        rollout.rolling_update(),
        loaded(rollout.incoming_key()),
        state.environments.get(&rollout.environment),
    ) else {
        return Millis::default();
    };
    let stop_time =
        |stopping| max_stop_time(incoming, &roll.outgoing, stopping, &environment.settings);
    stop_time(Some(incoming)).max(stop_time(loaded(rollout.outgoing_key())))
}

/// Raises the counts of the outgoing release, at most to their values before the promotion, to keep
/// the frontends that have not been selected for stopping yet.
fn keep_remaining_frontends(state: &mut State, rollout: &Rollout) {
    let (Some(roll), Some(outgoing)) = (rollout.rolling_update(), rollout.outgoing_key()) else {
        return;
    };
    let index = state.index;
    for (service, before) in &roll.outgoing {
        let remaining = state
            .group(&outgoing, service)
            .map_or(0, Group::live_wanted);
        if let Some(loaded) = state.loaded.get_mut(&outgoing)
            && let Some(count) = loaded.desired.get_mut(service)
        {
            *count = remaining.clamp(*count, (*before).max(*count));
            loaded.revision = index;
        }
    }
}

/// Ends a rollback, even if the outgoing release is not fully healthy.
fn reverted(state: &mut State, key: &EnvironmentKey, rollout: &Rollout) -> Result<(), Rejection> {
    let (Phase::Reverting { reason }, Some(roll)) = (&rollout.phase, rollout.rolling_update())
    else {
        return Err(stale(key));
    };
    set_phase(
        state,
        key,
        Phase::Failed {
            reason: reason.clone(),
        },
    )?;
    if let Some(outgoing) = rollout.outgoing_key() {
        set_counts(state, &outgoing, &roll.outgoing);
    }
    if let Some(incoming) = rollout.incoming_key() {
        match (&roll.incoming, &rollout.outgoing) {
            // It was already loaded before the promotion, with these counts.
            (Some(counts), _) => {
                set_counts(state, &incoming, counts);
                change_status(state, &incoming, LoadedStatus::Running)?;
            }
            (None, Some(_)) => change_status(state, &incoming, LoadedStatus::Unloading)?,
            // A failed first release stays loaded, so that the user can inspect it.
            (None, None) => change_status(
                state,
                &incoming,
                LoadedStatus::Failed {
                    reason: reason.clone(),
                },
            )?,
        }
    }
    touch(state, key);
    state.reroute(key);
    let final_status = if rollout.outgoing.is_some() {
        "Reverted"
    } else {
        "Failure"
    };
    record_app_status(state, key, "Rollback", final_status);
    Ok(())
}

fn set_counts(state: &mut State, key: &LoadedKey, counts: &OrdMap<ServiceName, u32>) {
    let index = state.index;
    if let Some(loaded) = state.loaded.get_mut(key) {
        loaded.desired = counts.clone();
        loaded.revision = index;
    }
}
