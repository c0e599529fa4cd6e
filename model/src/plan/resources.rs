//! Keeps one process running for each resource, and reports those that are not ready.

use super::{Draft, Observations, displacement, replication};
use crate::{
    State, Time,
    app::environment::{Loaded, LoadedStatus},
    cluster::node::Lease,
    command::{Command, ResourceCommand},
    data::resource::{Password, Process, Resource},
    ids::{LoadedKey, ServiceName},
    placement::Placer,
    process::replication::{Member, Mode},
    rules::conversion::password,
    rules::report::Reason,
    state::{dependencies::Dependencies, resource_status::Status},
};

/// Returns the commands that give resources new passwords. They are not part of the plan,
/// because they need randomness.
pub fn passwords(state: &State, mut random: impl FnMut() -> [u8; 16]) -> Vec<Command> {
    let command = |resource: &Resource| {
        let new = match resource.needs_password() || resource.is_rotating {
            true => {
                password::of_app(state, resource).unwrap_or_else(|| Password::from_random(random()))
            }
            false => password::due(state, resource)?,
        };
        Some(Command::Resource(
            resource.key.clone(),
            ResourceCommand::SetPassword(new),
        ))
    };
    state.resources.values().filter_map(command).collect()
}

pub(super) fn plan(state: &State, observations: &Observations, draft: &mut Draft) {
    let mut placer = None;
    let now = draft.now;
    let new_placer = || observations.placer(state, now);
    for resource in state.resources.values() {
        if state.resources_sleep(&resource.key.environment) {
            let runs = resource
                .primary
                .process
                .as_ref()
                .is_some_and(|it| it.stop_reason.is_none());
            draft.commands.extend(
                runs.then(|| Command::Resource(resource.key.clone(), ResourceCommand::Sleep)),
            );
            continue;
        }
        let expected_revision = resource.revision;
        let mut reason = None;
        let step = resource
            .is_durable()
            .then(|| replication::step(state, observations, resource, draft))
            .flatten();
        let command = match &resource.primary.process {
            _ if step.is_some() => step.map(|step| ResourceCommand::Replicate {
                expected_revision,
                step,
            }),
            Some(process) => must_leave(state, resource, process, new_placer)
                .then_some(ResourceCommand::Evict { expected_revision }),
            None if !may_start(state, resource, draft) => None,
            None => {
                let placer = placer.get_or_insert_with(new_placer);
                match displacement::place(state, placer, resource, Member::Primary, draft) {
                    Ok(node) => Some(ResourceCommand::Place {
                        node,
                        expected_revision,
                    }),
                    Err(refusals) => {
                        let resource = resource.key.name.clone();
                        reason = Some(Reason::NoNodeForResource { resource, refusals });
                        None
                    }
                }
            }
        };
        let command = command.map(|command| Command::Resource(resource.key.clone(), command));
        draft.commands.extend(command);
        if let Some(until) = resource.expected_back(state).filter(|until| now < *until) {
            draft.wake(until);
        }
        if let Some(reason) = reason.or_else(|| not_ready(state, resource, now)) {
            let process = resource.primary.process.as_ref();
            let since = process.map_or(resource.created, |process| process.observed.since);
            draft.wait_in(Some(&resource.key.environment), since, reason);
        }
    }
}

/// Whether the process of a resource must leave its node: the node is lost, or it is draining and
/// another node can take the process. It never leaves the node that has its data.
fn must_leave<'a>(
    state: &State,
    resource: &Resource,
    process: &Process,
    placer: impl FnOnce() -> Placer<'a>,
) -> bool {
    state.nodes.get(&process.node).is_some_and(|node| {
        let drained = node.draining && process.stop_reason.is_none();
        resource.primary.data_node(state) != Some(node.id)
            && (node.lease == Lease::Lost
                || drained && placer().place_instance(resource, Member::Primary).is_ok())
    })
}

/// Whether a resource may start: the backoff after its last failure is over, it has its password,
/// the node with its data is neither lost nor removed, and no move has paused it.
fn may_start(state: &State, resource: &Resource, draft: &mut Draft) -> bool {
    let backoff_end = resource.primary.backs_off_until();
    backoff_end.is_none_or(|end| draft.has_come(end))
        && !resource.needs_password()
        && resource.outage(state).is_none()
        && !state.move_blocks_resource(&resource.key)
}

fn not_ready(state: &State, resource: &Resource, now: Time) -> Option<Reason> {
    let status = resource.status(state);
    let is_failing = matches!(status, Status::Unhealthy | Status::Failed | Status::Lost)
        || resource.replication.mode == Mode::Comparing;
    // A temporary resource exists only to load a snapshot during a restore. Report only its
    // failures: the restore already reports the wait for it, under the name that the user knows.
    if resource.temporary && !is_failing {
        return None;
    }
    // The move reports its pause.
    if state.move_blocks_resource(&resource.key) {
        return None;
    }
    let growing = resource.data(state).filter(|volume| volume.is_growing());
    let growing = || growing.map(|_| "waits for its volume to grow".to_owned());
    let updating = || {
        resource
            .primary
            .is_outdated()
            .then(|| "updates its standby, and then switches over".to_owned())
    };
    let mut why = resource.reason(state).or_else(growing).or_else(updating)?;
    if let Some(advice) = resource.advice(state, now).filter(|_| !resource.temporary) {
        why = format!("{why}; {advice}");
    }
    Some(Reason::Resource {
        why,
        resource: resource.key.name.clone(),
        is_failing,
    })
}

/// Whether new frontends of a service wait for a resource.
///
/// The frontends of a release that serves traffic do not wait for a resource whose node is lost.
/// Otherwise the loss of a node with a cache would also prevent the replacement of the frontends
/// that were on it. They do wait while a restored cluster loads the data of their environment.
pub(super) fn delays_frontends(
    state: &State,
    key: &LoadedKey,
    loaded: &Loaded,
    name: &ServiceName,
) -> bool {
    let serving = matches!(
        loaded.status,
        LoadedStatus::Active | LoadedStatus::Deactivating
    );
    let mut awaited = Dependencies::of_loaded(key, loaded).awaited(state, Some(name));
    let is_loading = || state.awaits_data(&key.environment);
    awaited.any(|resource| !serving || resource.outage(state).is_none() || is_loading())
}

pub(super) enum Readiness {
    Ready,
    Waiting,
    Failed(String),
}

/// Returns whether the resources of a release are ready. Call this after [`plan`]: when the
/// deadline has passed, the failure quotes the reason for waiting that [`plan`] recorded.
pub(super) fn readiness(
    state: &State,
    key: &LoadedKey,
    loaded: &Loaded,
    deadline: Time,
    draft: &mut Draft,
) -> Readiness {
    let awaited = || Dependencies::of_loaded(key, loaded).awaited(state, None);
    let may_return = |resource: &Resource| {
        let until = resource.expected_back(state);
        until.is_some_and(|until| draft.now < until.min(deadline))
    };
    let failure = awaited().find_map(|it| it.failure(state).filter(|_| !may_return(it)));
    if let Some(failure) = failure {
        return Readiness::Failed(failure);
    }
    let Some(first) = awaited().next() else {
        return Readiness::Ready;
    };
    if !draft.has_come(deadline) {
        return Readiness::Waiting;
    }
    let waiting = draft.waiting.iter().find(|waiting| {
        waiting.environment.as_ref() == Some(&key.environment)
            && matches!(
                &waiting.reason,
                Reason::Resource { resource, .. } | Reason::NoNodeForResource { resource, .. }
                    if *resource == first.key.name
            )
    });
    let reason = waiting.map(|waiting| waiting.reason.to_string());
    let waited = draft.now.since(loaded.since);
    Readiness::Failed(format!("after {waited}, {}", reason.unwrap_or_default()))
}
