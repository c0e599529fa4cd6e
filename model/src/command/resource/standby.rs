//! Gives up the standby of a resource, and lets its processes follow a changed definition.

use crate::{
    State,
    data::{
        kept::Reason,
        resource::{Definition, Instance, Resource, replication::Replication},
        volume::Kind,
    },
    process::replication::Mode,
    state::replay::Old,
};

/// Removes the standby, and enters [`Mode::Alone`]. A complete copy is kept for `reason`.
pub(super) fn retire(state: &mut State, resource: &mut Resource, reason: Reason) {
    let replication = &mut resource.replication;
    let old = std::mem::take(&mut replication.standby);
    // The backoff continues, or a standby that cannot work would be copied without a pause.
    replication.standby = Instance {
        failures: old.failures,
        last_failure: old.last_failure,
        ..Instance::default()
    };
    replication.avoided = old.node;
    let is_complete = old.address.is_some() || replication.mode == Mode::Comparing;
    replication.enter(Mode::Alone, state.now);
    let Some(mut volume) = old.volume.and_then(|id| state.volumes.remove(&id)) else {
        return;
    };
    if !is_complete {
        return state.order_deletion(&volume);
    }
    volume.kind = Kind::Resource;
    replication
        .retired
        .retain(|id| state.kept_volumes.contains_key(id));
    replication
        .retired
        .extend((reason == Reason::Standby).then_some(volume.id));
    let stored = (resource.definition.clone(), resource.password.clone());
    let mut kept = state.new_kept(volume, Some(stored), reason);
    if !state.replays(Old::NO_STANDBY_HISTORY) {
        kept.complete_until = Some(resource.replication.complete_until);
    }
    // Its later commits are usually those that no client saw succeed, so they are no problem.
    kept.was_away &= reason != Reason::FailedOver;
    state.put_kept(kept);
}

/// Ends the replication of the current data. The standby's copy is kept for `reason` only if it
/// may be the best one.
pub(super) fn dissolve(state: &mut State, resource: &mut Resource, reason: Reason) {
    if resource.replication == Replication::default() {
        return;
    }
    if resource.healthy_process().is_some()
        && resource.outage(state).is_none()
        && let Some(volume) = resource.replication.standby.volume.take()
    {
        state.discard_volume(volume);
    }
    retire(state, resource, reason);
    let replication = &mut resource.replication;
    (replication.standby, replication.obstacle) = (Instance::default(), None);
    replication.retired.clear();
    replication.exposed_by = None;
}

/// Sets the definition. The processes of a durable resource keep theirs until they are replaced.
pub(super) fn redefine(state: &mut State, resource: &mut Resource, new: Definition) {
    if !new.durable && resource.is_durable() {
        dissolve(state, resource, Reason::Standby);
    }
    let old = std::mem::replace(&mut resource.definition, new.clone());
    let processes = resource
        .instances_mut()
        .into_iter()
        .filter_map(|it| it.process.as_mut());
    for process in processes.filter(|_| new.durable) {
        let runs = process
            .outdated
            .take()
            .unwrap_or_else(|| Box::new(old.clone()));
        process.outdated = (!runs.runs_same_process_as(&new)).then_some(runs);
    }
}
