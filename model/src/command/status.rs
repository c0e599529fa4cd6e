//! Updates the status and revision of loaded releases, rollouts and environments.

use super::Rejection;
use crate::{
    State,
    app::{
        environment::{Environment, LoadedStatus},
        rollout::Phase,
    },
    ids::{EnvironmentKey, LoadedKey},
};

/// Changes the status if the transition is valid.
pub(super) fn change_status(
    state: &mut State,
    key: &LoadedKey,
    next: LoadedStatus,
) -> Result<(), Rejection> {
    let is_valid = state
        .loaded
        .get(key)
        .is_some_and(|loaded| loaded.status.may_become(&next));
    if !is_valid {
        return Err(Rejection::stale(format_args!("release {}", key.release)));
    }
    set_status(state, key, next);
    Ok(())
}

/// Changes the status without checking the transition.
pub(super) fn set_status(state: &mut State, key: &LoadedKey, next: LoadedStatus) {
    let (now, index) = (state.now, state.index);
    if let Some(loaded) = state.loaded.get_mut(key) {
        loaded.status = next;
        loaded.since = now;
        loaded.updated = now;
        loaded.revision = index;
    }
}

pub(super) fn touch(state: &mut State, key: &EnvironmentKey) {
    let (now, index) = (state.now, state.index);
    if let Some(environment) = state.environments.get_mut(key) {
        environment.updated = now;
        environment.revision = index;
    }
}

/// Returns an environment that may be changed, and marks it as changed.
pub(super) fn edit_environment<'a>(
    state: &'a mut State,
    key: &EnvironmentKey,
) -> Result<&'a mut Environment, Rejection> {
    super::checks::writable_environment(state, key)?;
    touch(state, key);
    Ok(&mut state.environments[key])
}

pub(super) fn set_phase(
    state: &mut State,
    key: &EnvironmentKey,
    next: Phase,
) -> Result<(), Rejection> {
    let (now, index) = (state.now, state.index);
    match state.rollouts.get_mut(key) {
        Some(rollout) if rollout.phase.may_become(&next) => {
            rollout.phase = next;
            rollout.since = now;
            rollout.revision = index;
            Ok(())
        }
        _ => Err(Rejection::stale(format_args!("the rollout of {key}"))),
    }
}
