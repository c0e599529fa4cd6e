//! A rolling update in a cluster that has no room for an extra frontend.

use std::cmp::Reverse;

use imbl::OrdMap;

use super::{Change, Direction, Side};
use crate::{
    State,
    app::{
        environment::Loaded,
        rollout::{AutoscaledCounts, Rollout},
    },
    ids::{EnvironmentKey, LoadedKey, ServiceName},
    placement::{self, Effort, Placer, capacity},
    process::frontend::{Desired, Frontend, Phase},
    rollout::canary,
    state::Group,
    state::replay::Old,
};

/// Returns the frontends that have no room when a promotion begins. It does not wait for them.
pub(crate) fn unplaced(
    state: &State,
    environment: &EnvironmentKey,
    outgoing: &Loaded,
    targets: &OrdMap<ServiceName, u32>,
) -> AutoscaledCounts {
    let key = LoadedKey {
        environment: environment.clone(),
        release: outgoing.release.clone(),
    };
    let mut counts = AutoscaledCounts::default();
    for (service, desired) in outgoing
        .desired
        .iter()
        .filter(|_| !state.replays(Old::ROLLOUTS_IGNORE_CAPACITY))
    {
        let running = state
            .group(&key, service)
            .map_or(0, Group::live_wanted)
            .max(1);
        if running < *desired && placement::lacks_capacity(state, &key, service) {
            counts.outgoing.insert(service.clone(), desired - running);
            let target = targets
                .get(service)
                .map(|it| it.min(desired).saturating_sub(running));
            counts
                .targets
                .extend(target.map(|it| (service.clone(), it)));
        }
    }
    counts
}

/// Stops old frontends before their replacements start, if nothing else makes room. It stops a
/// quarter at a time, because a full cluster is often a busy one.
pub(super) fn stop_first(state: &State, direction: &Direction<'_>) -> Option<Change> {
    if state.replays(Old::ROLLOUTS_IGNORE_CAPACITY) {
        return None;
    }
    let Direction { from, to, .. } = direction;
    let key = to.key.as_ref()?;
    to.required_counts.iter().find_map(|(service, required)| {
        let (old, new) = (from.counts(state, service), to.counts(state, service));
        let missing = new.desired.min(*required).saturating_sub(new.should_run);
        let floor = direction
            .bounds(service)
            .minimum
            .saturating_sub(new.healthy);
        (missing > 0
            && old.should_run > floor
            && old.should_run <= old.desired
            && placement::lacks_capacity(state, key, service)
            && !direction.frontends(state).any(|it| {
                is_stopping(it) || it.loaded == *key && it.service == *service && is_starting(it)
            })
            && fits_without(state, key, service, from, old.should_run - floor))
        .then_some(())?;
        let count = old
            .should_run
            .saturating_sub(missing.min(required.div_ceil(4)));
        from.change(service, count.max(floor))
    })
}

/// Whether the requests of a new frontend fit after `count` old ones have stopped.
fn fits_without(
    state: &State,
    key: &LoadedKey,
    service: &ServiceName,
    old: &Side<'_>,
    count: u32,
) -> bool {
    let all = old.key.iter().flat_map(|it| state.frontends_of(it));
    let mut all = Vec::from_iter(all.filter(|it| it.service == *service && it.holds_slot()));
    all.sort_by_key(|it| (it.healthy(), Reverse(it.slot)));
    let mut after = state.clone();
    for it in all.iter().take(count as usize) {
        after.remove_frontend(it.id);
    }
    !Placer::of(&after, state.now)
        .place_many(key, service, 1, Effort::Overcommit)
        .0
        .is_empty()
}

/// Whether the rollout that brings in a release does not need another frontend of a service, or may
/// still make room for it.
pub(crate) fn can_wait(state: &State, key: &LoadedKey, service: &ServiceName) -> bool {
    let Some((rollout, direction)) = towards(state, key) else {
        return false;
    };
    let required = direction.to.required(service);
    let required = rollout
        .running_canary()
        .map_or(required, |it| canary::needed(it, required));
    let is_shrinking = |it: &ServiceName| {
        let old = direction.from.counts(state, it);
        old.should_run > old.desired
    };
    // Another service that starts may be waiting for this one, unless the old release serves it.
    let is_served = direction.from.counts(state, service).healthy > 0;
    let may_free_room = |it: &Frontend| {
        is_stopping(it)
            || it.loaded == *key && is_starting(it) && (it.service == *service || is_served)
    };
    let next = || canary::step(state, rollout).unwrap_or_else(|| super::step(state, rollout));
    direction.to.counts(state, service).should_run >= required.max(1)
        || direction.services().iter().any(is_shrinking)
        || direction.frontends(state).any(may_free_room)
        || !next().is_empty()
}

/// Whether a new frontend only takes the place of an old one of about its size. It may do so on a
/// node that is already fuller than it should be.
pub(crate) fn replaces_its_like(state: &State, key: &LoadedKey, service: &ServiceName) -> bool {
    towards(state, key).is_some_and(
        |(
            rollout,
            Direction {
                from,
                to,
                reverting,
                ..
            },
        )| {
            let [old, new] =
                [&from, &to].map(|it| capacity::expected_bytes(state, it.key.as_ref()?, service));
            let before = rollout
                .rolling_update()
                .and_then(|it| it.outgoing.get(service));
            Some(&to.counts(state, service).should_run) < before
                && rollout.running_canary().is_none()
                && (reverting || new <= old.map(|it| it.saturating_add(it / 4)))
        },
    )
}

fn towards<'a>(state: &'a State, key: &LoadedKey) -> Option<(&'a Rollout, Direction<'a>)> {
    let rollout = state
        .rollouts
        .get(&key.environment)
        .filter(|it| it.is_promoting(&key.release))?;
    let direction = Direction::of(state, rollout).filter(|it| it.to.key.as_ref() == Some(key))?;
    Some((rollout, direction))
}

impl Direction<'_> {
    fn frontends<'a>(&'a self, state: &'a State) -> impl Iterator<Item = &'a Frontend> {
        self.from
            .key
            .iter()
            .chain(&self.to.key)
            .flat_map(|it| state.frontends_of(it))
    }
}

fn is_stopping(it: &Frontend) -> bool {
    it.desired != Desired::Run && it.is_live()
}

fn is_starting(it: &Frontend) -> bool {
    it.observed.phase < Phase::Healthy
}
