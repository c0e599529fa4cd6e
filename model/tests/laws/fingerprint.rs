//! Tells which states the search treats as one: those that differ only in ids, revisions, times and
//! texts. A field that is missing here can hide a violation, but cannot cause a false one.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    mem::discriminant,
};

use fleet_model::{
    app::{environment::Loaded, rollout::Rollout},
    ids::{ReleaseId, ServiceName},
    process::health::START_ATTEMPTS,
};
use imbl::OrdMap;

use super::{cluster::Cluster, memory::Memory};
use crate::common::prod;

pub fn of(cluster: &Cluster, memory: &Memory) -> u64 {
    let state = &cluster.state;
    let mut releases = Vec::from_iter(state.releases.keys());
    releases.sort_by_key(|id| id.index());
    let rank = |id: &ReleaseId| releases.iter().position(|other| *other == id);
    let hasher = &mut DefaultHasher::new();
    for id in &releases {
        let release = &state.releases[*id];
        let outcome = release.outcome.as_ref().map(discriminant);
        (
            cluster.content(id),
            outcome,
            release.known_good_at.is_some(),
            release.rollback_of.as_ref().map(rank),
        )
            .hash(hasher);
    }
    let environment = &state.environments[&prod()];
    [&environment.active, &environment.newest_release]
        .map(|id| id.as_ref().map(rank))
        .hash(hasher);
    for scaling in environment.settings.scale.values() {
        (scaling.min, scaling.max).hash(hasher);
    }
    let loaded = state
        .loaded
        .values()
        .map(|loaded| (rank(&loaded.release), of_loaded(loaded)));
    sorted(loaded).hash(hasher);
    if let Some(rollout) = state
        .rollouts
        .get(&prod())
        .filter(|rollout| !rollout.phase.has_ended())
    {
        [&rollout.incoming, &rollout.outgoing]
            .map(|id| id.as_ref().map(rank))
            .hash(hasher);
        of_rollout(rollout).hash(hasher);
    }
    let frontends = state.frontends.values().map(|frontend| {
        let restart = state.loaded[&frontend.loaded]
            .restarts
            .get(&frontend.service);
        let place = (
            rank(&frontend.loaded.release),
            frontend.service.as_str(),
            frontend.slot,
            frontend.node,
        );
        let marks = [
            restart.is_some_and(|since| frontend.placed_at < *since),
            state.is_moving(frontend),
            memory.outdated.contains(&frontend.id),
        ];
        hash((
            place,
            discriminant(&frontend.desired),
            discriminant(&frontend.observed.phase),
            marks,
        ))
    });
    sorted(frontends).hash(hasher);
    for job in state.jobs.all() {
        (
            rank(&job.release),
            job.node,
            job.started.is_some(),
            job.stop_reason.is_some(),
            job.end.is_some(),
        )
            .hash(hasher);
    }
    for node in state.nodes.values() {
        (discriminant(&node.lease), node.draining, node.labels.len()).hash(hasher);
    }
    let ran_well = Vec::from_iter(memory.ran_well.iter().map(|release| rank(&release.id)));
    (
        &cluster.faults,
        ran_well,
        &memory.rejected,
        &memory.live,
        &memory.servers,
    )
        .hash(hasher);
    (memory.password, memory.min_servers, memory.lowest_servers).hash(hasher);
    hasher.finish()
}

/// Further failures only lengthen the back-off, so a service that keeps crashing is a cycle.
fn of_loaded(loaded: &Loaded) -> u64 {
    let failures = loaded.slots.iter().filter(|(_, slot)| slot.failures > 0);
    let failures = failures.map(|((service, number), slot)| {
        (service.as_str(), *number, slot.failures.min(START_ATTEMPTS))
    });
    let step = loaded.release_step.as_ref().map(discriminant);
    hash((
        discriminant(&loaded.status),
        counts(&loaded.desired),
        sorted(failures),
        step,
    ))
}

fn of_rollout(rollout: &Rollout) -> u64 {
    let update = rollout.rolling_update().map(|update| {
        let all = [
            &update.targets,
            &update.outgoing,
            &update.standby,
            &update.autoscaled.targets,
        ];
        (
            all.map(counts),
            update.incoming.as_ref().map(counts),
            update.tolerated_failures,
            update.known_good,
        )
    });
    let canary = rollout
        .running_canary()
        .map(|canary| (canary.percent, canary.is_paused));
    hash((discriminant(&rollout.phase), update, canary))
}

fn counts(counts: &OrdMap<ServiceName, u32>) -> Vec<(&str, u32)> {
    counts
        .iter()
        .map(|(service, count)| (service.as_str(), *count))
        .collect()
}

fn sorted<T: Ord>(items: impl Iterator<Item = T>) -> Vec<T> {
    let mut items = Vec::from_iter(items);
    items.sort_unstable();
    items
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
