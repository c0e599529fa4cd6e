//! Which services take part in a canary, how many frontends they run, and what share they get.

use imbl::{OrdMap, OrdSet};

use super::rolling::{Change, bounds};
use crate::{
    State,
    app::{
        environment::Loaded,
        rollout::{Canary, Phase, Rollout},
    },
    ids::{LoadedKey, ServiceName},
    placement,
    state::replay::Old,
};

/// Returns the services that run in both releases: those with a port, and what they depend on.
/// Queue workers are left out, because their share of the work cannot be limited.
///
/// # Errors
/// Why the releases cannot be compared.
pub(crate) fn services(
    new: &Loaded,
    old: &Loaded,
    targets: &OrdMap<ServiceName, u32>,
) -> Result<OrdSet<ServiceName>, String> {
    let specs = &new.manifest.services;
    let runs_beside = |name: &ServiceName| {
        let target = count(targets, name);
        let has_room = specs
            .get(name)
            .is_some_and(|it| !it.stops_first() && bounds(it.deployment, target).maximum > target);
        has_room || target == 0 || count(&old.desired, name) == 0
    };
    let with_port = specs
        .iter()
        .filter(|(name, it)| it.declared_ports().next().is_some() && runs_beside(name));
    let services = new
        .manifest
        .with_dependencies(with_port.map(|(name, _)| name));
    if let Some(name) = services.iter().find(|it| !runs_beside(it)) {
        return Err(format!(
            "the new release needs {name}, which cannot run in two releases at once"
        ));
    }
    let is_public = |loaded: &Loaded, name| {
        loaded
            .manifest
            .services
            .get(name)
            .is_some_and(|it| it.public())
    };
    let is_compared = |name| {
        is_public(new, name)
            && is_public(old, name)
            && count(targets, name).min(count(&old.desired, name)) > 0
    };
    match services.iter().any(is_compared) {
        true => Ok(services),
        false => Err("no public service can run in both releases at once".to_owned()),
    }
}

fn count(counts: &OrdMap<ServiceName, u32>, service: &ServiceName) -> u32 {
    counts.get(service).copied().unwrap_or(0)
}

/// The part of `target` frontends that carries the share of the current step.
pub(super) fn needed(canary: &Canary, target: u32) -> u32 {
    (target * canary.steps.first().unwrap_or(&100)).div_ceil(100)
}

/// Returns the count changes that the current step needs. Both releases get their full count if
/// `deployment.maximum` allows it, so that a rollback and the completion only change routes.
pub(crate) fn step(state: &State, rollout: &Rollout) -> Option<Vec<Change>> {
    let (canary, update) = (rollout.running_canary()?, rollout.rolling_update()?);
    let (incoming, outgoing) = (rollout.incoming_key()?, rollout.outgoing_key()?);
    let (new, old) = (state.loaded.get(&incoming)?, state.loaded.get(&outgoing)?);
    let mut changes = Vec::new();
    for (service, spec) in &new.manifest.services {
        let (target, mut old_count) = (
            count(&update.targets, service),
            count(&update.outgoing, service),
        );
        let mut new_count = count(&new.desired, service);
        if canary.services.contains(service)
            && target > 0
            && (new_count > 0 || state.awaited_service(&incoming, service).is_none())
        {
            let maximum = bounds(spec.deployment, target).maximum;
            new_count = maximum
                .saturating_sub(old_count)
                .clamp(needed(canary, target), target);
            let mut kept = maximum - new_count;
            if !state.replays(Old::ROLLOUTS_IGNORE_CAPACITY) {
                // In a full cluster, the old release gives up the room for the share of the new one.
                let running = |key| state.group(key, service).map_or(0, |it| it.live());
                let missing = needed(canary, target).saturating_sub(running(&incoming));
                if missing > 0 && placement::lacks_capacity(state, &incoming, service) {
                    kept = kept.min(running(&outgoing).saturating_sub(missing).max(1));
                }
                let minimum = bounds(spec.deployment, target).minimum;
                kept = kept.max(minimum.saturating_sub(state.ready_count(&incoming, service)));
            }
            old_count = old_count.min(kept);
        }
        // A stateful service that has not changed belongs to the new release already.
        let sides = [(&incoming, new, new_count), (&outgoing, old, old_count)]
            .into_iter()
            .take(if spec.is_stateful() { 1 } else { 2 });
        for (key, _, count) in
            sides.filter(|(_, loaded, wanted)| count(&loaded.desired, service) != *wanted)
        {
            changes.push(Change {
                loaded: key.clone(),
                service: service.clone(),
                count,
            });
        }
    }
    Some(changes)
}

/// Returns how many of the new frontends that the current step needs are healthy, and their number.
pub(crate) fn progress(state: &State, rollout: &Rollout) -> Option<(u32, u32)> {
    let (canary, update, key) = (
        rollout.running_canary()?,
        rollout.rolling_update()?,
        rollout.incoming_key()?,
    );
    Some(
        canary
            .services
            .iter()
            .fold((0, 0), |(healthy, wanted), service| {
                let initial = count(&update.targets, service)
                    .saturating_sub(count(&update.autoscaled.targets, service));
                let needed = needed(canary, initial);
                (
                    healthy + state.ready_count(&key, service).min(needed),
                    wanted + needed,
                )
            }),
    )
}

/// Returns the share of a service's requests that the incoming release gets. After the last step it
/// grows with the new frontends, and no client returns to the old release.
pub(crate) fn percent(state: &State, rollout: &Rollout, service: &ServiceName) -> Option<u32> {
    let canary = rollout
        .rolling_update()?
        .canary
        .as_ref()
        .filter(|it| it.services.contains(service))?;
    match rollout.phase {
        Phase::Rolling if canary.steps.is_empty() => {
            let [new, old] = [rollout.incoming_key()?, rollout.outgoing_key()?].map(|key| {
                state
                    .frontends_of(&key)
                    .filter(|it| it.service == *service && it.routable())
                    .count() as u32
            });
            Some(canary.percent.max(100 * new / (new + old).max(1)))
        }
        Phase::Rolling => Some(canary.percent),
        _ => None,
    }
}

/// Whether connections, which cannot be compared, must avoid this service of a release.
pub(crate) fn is_on_trial(state: &State, key: &LoadedKey, service: &ServiceName) -> bool {
    state.rollouts.get(&key.environment).is_some_and(|it| {
        let old = it
            .outgoing_key()
            .into_iter()
            .flat_map(|old| state.frontends_of(&old));
        it.running_canary().is_some() && it.incoming.as_ref() == Some(&key.release) && { old }
            .any(|it| it.service == *service && it.routable())
    })
}
