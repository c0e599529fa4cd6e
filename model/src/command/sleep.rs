//! Stops the idle services of an environment, and starts them again.

use std::sync::Arc;

use super::checks::writable_environment;
use crate::{
    Detail, Rejection, State,
    app::{
        environment::Sleep,
        rollout::{Phase, Strategy},
    },
    cluster::event,
    ids::{EnvironmentKey, LoadedKey, ServiceName},
    rules::sleep::{end_of_wake_up, sleepers},
    state::replay::Old,
};

pub(super) fn sleep(
    state: &mut State,
    key: &EnvironmentKey,
    expected_revision: u64,
) -> Result<Detail, Rejection> {
    let environment = writable_environment(state, key)?;
    if environment.revision != expected_revision
        || environment.sleep.is_asleep
        || state.is_working(key)
    {
        return Err(Rejection::stale(format_args!("environment {key}")));
    }
    let message = format!(
        "{} sleeps after {} without requests",
        key.name,
        environment.settings.idle_time()
    );
    let services = sleepers(state, environment);
    let active = environment.active.clone().map(|release| LoadedKey {
        environment: key.clone(),
        release,
    });
    let active = active.filter(|_| !state.replays(Old::ONE_KIND_OF_SERVICE));
    let is_server = |name: &&ServiceName| {
        active
            .as_ref()
            .and_then(|it| state.accepts_connections(it, name))
            == Some(true)
    };
    let sleep = Sleep {
        servers: services.iter().filter(is_server).cloned().collect(),
        woken_at: None,
        is_asleep: true,
        since: state.now,
        release: environment.active.clone(),
        services,
    };
    set_counts(state, key, &sleep, |_| 0);
    put(state, key, sleep);
    state.reroute(key);
    state.record_system(key, key.name.as_str(), event::sleep::began(message));
    Ok(Detail::Done)
}

pub(super) fn wake(
    state: &mut State,
    key: &EnvironmentKey,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    let environment = writable_environment(state, key)?;
    let has_ended = end_of_wake_up(state, environment).is_some_and(|at| at <= state.now);
    let mut sleep = environment.sleep.clone();
    let was_holding = sleep.woken_at.is_some();
    sleep.woken_at.take_if(|_| has_ended);
    if sleep.is_asleep {
        sleep.woken_at = Some(state.now).filter(|_| !sleep.servers.is_empty());
        set_counts(state, key, &sleep, |count| count.max(1));
        let message = format!(
            "{} wakes up after {}",
            key.name,
            state.now.since(sleep.since).rounded()
        );
        state.record(
            actor,
            Some(key),
            key.name.as_str(),
            event::sleep::ended(message),
        );
    }
    let changes_routes = was_holding != sleep.woken_at.is_some();
    put(
        state,
        key,
        Sleep {
            is_asleep: false,
            since: state.now,
            ..sleep
        },
    );
    if changes_routes {
        state.reroute(key);
    }
    Ok(Detail::Done)
}

fn put(state: &mut State, key: &EnvironmentKey, sleep: Sleep) {
    if let Some(environment) = state.environments.get_mut(key) {
        (environment.sleep, environment.revision) = (sleep, state.index);
    }
}

fn set_counts(
    state: &mut State,
    key: &EnvironmentKey,
    sleep: &Sleep,
    change: fn(u32) -> u32,
) -> Option<()> {
    let settings = &state.environments.get(key)?.settings;
    let loaded = state.loaded.get_mut(&LoadedKey {
        environment: key.clone(),
        release: sleep.release.clone()?,
    })?;
    let mut rollout = state
        .rollouts
        .get_mut(key)
        .filter(|it| it.phase.shares_traffic() && it.outgoing == sleep.release);
    for service in &sleep.services {
        let count = loaded
            .bounds(service, settings)
            .clamp(change(*loaded.desired.get(service)?));
        if let Some(rollout) = &mut rollout
            && let Strategy::RollingUpdate(update) = &mut rollout.strategy
        {
            let restored = update.outgoing.entry(service.clone()).or_default();
            (*restored, rollout.revision) = (count.max(*restored), state.index);
            // Later on, only a rollback starts the old release.
            if rollout.phase != Phase::Rolling {
                continue;
            }
        }
        loaded.desired.insert(service.clone(), count);
    }
    loaded.revision = state.index;
    Some(())
}
