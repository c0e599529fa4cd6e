//! When a new resource or volume gets its [`Trigger::Initial`] snapshot, and when that is deleted.

use crate::{
    State, Time,
    app::environment::{Environment, LoadedStatus},
    data::snapshot::{Snapshot, Source, SourceName, Trigger},
    ids::EnvironmentKey,
    state::replay::Old,
};

/// Returns the available resources and volumes that have never had a snapshot.
pub(crate) fn sources(state: &State, key: &EnvironmentKey) -> Vec<Source> {
    let history = state.snapshot_histories.get(key);
    let mut sources = state.snapshot_sources(key);
    sources.retain(|source| {
        history.is_none_or(|history| !history.past_initial.contains(&source.name))
            && state.source_outage(source).is_none()
            && state.last_good_snapshot(key, &source.name).is_none()
    });
    sources
}

/// The snapshot waits for the end of the deploy, so that it has the result of the release command
/// and does not freeze a service that is starting.
pub(crate) fn is_due(state: &State, environment: &Environment, now: Time) -> bool {
    let key = &environment.key;
    let history = state.snapshot_histories.get(key);
    let retry_at = history.and_then(|history| history.initial_retry_at);
    let mut loaded = state.loaded_in(key);
    !state.replays(Old::NO_INITIAL_SNAPSHOTS)
        && environment.settings.snapshots.enabled
        && environment.cloning.is_none()
        && retry_at.is_none_or(|at| at <= now)
        && !state.is_rolling(key)
        && loaded.all(|(_, loaded)| loaded.status != LoadedStatus::Loading)
        && !state.last_restore(key).is_some_and(|r| r.is_running())
        && !state.snapshots_of(key).any(Snapshot::is_in_progress)
        && !sources(state, key).is_empty()
}

/// Whether this is an initial snapshot, and each resource and volume in it has a verified snapshot
/// or no longer exists.
pub(crate) fn is_replaced(state: &State, snapshot: &Snapshot) -> bool {
    let key = &snapshot.environment;
    let is_verified = |name: &SourceName| {
        let found = state.last_good_snapshot_among(key, name, Snapshot::is_verified);
        found.is_some()
    };
    let needs_it =
        |source: &Source| snapshot.part(&source.name).is_some() && !is_verified(&source.name);
    snapshot.trigger == Trigger::Initial && !state.snapshot_sources(key).iter().any(needs_it)
}
