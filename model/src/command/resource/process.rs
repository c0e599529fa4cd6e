//! Starts and stops the process of a resource, and applies its worker's reports.

use super::{converted, put, record, standby};
use crate::{
    State,
    cluster::{event, node::Lease},
    command::Report,
    data::{
        resource::{Process, Resource, ResourceKey},
        restore::{Input, Stage},
        volume::{Kind, Volume},
    },
    ids::{FrontendId, LoadedKey, NodeId, ServiceName},
    placement,
    process::{
        frontend::{Observed, Phase},
        health::{Failure, STABLE_AFTER, START_ATTEMPTS},
        replication::{Member, Mode},
    },
    state::replay::Old,
};

/// Assigns a new process to `node`. If a changed definition has failed to start too often, restores
/// the last one that worked. Returns `None` if a process exists or the node is no longer suitable.
pub(super) fn place(
    state: &mut State,
    mut resource: Resource,
    member: Member,
    node: NodeId,
) -> Option<()> {
    if resource.instance(member).process.is_some()
        || state.move_blocks_resource(&resource.key)
        || !placement::resources::admits(state, &resource, member, node)
    {
        return None;
    }
    if resource.instance(member).failures >= START_ATTEMPTS
        && (member == Member::Primary || resource.primary.is_outdated())
        && let Some(fallback) = resource.fallback.take()
    {
        let event = event::resource::reverted(format!(
            "returns to its last definition, {}",
            fallback.software()
        ));
        record(state, &resource, event);
        resource.declared_by = fallback.build.clone();
        standby::redefine(state, &mut resource, fallback);
    }
    if member == Member::Standby && resource.replication.standby.volume.is_none() {
        add_standby_volume(state, &mut resource)?;
    }
    let instance = resource.instance_mut(member);
    if let Some(volume) = instance.volume {
        state.bind_volume(volume, node);
    }
    if instance.node.replace(node) != Some(node) {
        instance.port = None;
    }
    instance.process = Some(Process {
        outdated: None,
        id: FrontendId(state.take_id()),
        node,
        placed_at: state.now,
        stop_reason: None,
        observed: Observed::assigned(state.now),
    });
    let node = &state.nodes.get(&node)?.name;
    let event = event::resource::starting(node, format!("is starting on node {node}"));
    record_member(state, &resource, member, event);
    put(state, resource);
    Some(())
}

fn add_standby_volume(state: &mut State, resource: &mut Resource) -> Option<()> {
    if resource.replication.mode != Mode::Alone || !resource.is_durable() {
        return None;
    }
    let size = resource.data(state).and_then(Volume::size_for_copy);
    let volume = state.create_volume(
        &resource.key.environment,
        resource.key.name.as_str(),
        Kind::Standby,
    );
    state.request_size(volume, size);
    let replication = &mut resource.replication;
    (replication.standby.volume, replication.complete_until) = (Some(volume), state.now);
    replication.enter(Mode::Alone, state.now);
    Some(())
}

/// The standby is a subject of its own, so that its events do not end an alert about the primary.
fn record_member(
    state: &mut State,
    resource: &Resource,
    member: Member,
    event: event::Description,
) {
    if member == Member::Primary {
        return record(state, resource, event);
    }
    let name = format!("{} (standby)", resource.service_name());
    state.record_system(&resource.key.environment, &name, event.after(&name));
}

/// Takes the process off a lost or draining node, so that it starts elsewhere. Returns `None` if
/// there is no such process, or the resource's data is on that node.
pub(super) fn evict(state: &mut State, resource: &Resource) -> Option<()> {
    let node = state.nodes.get(&resource.primary.process.as_ref()?.node)?;
    if resource.primary.data_node(state) == Some(node.id) {
        return None;
    }
    if node.lease == Lease::Lost {
        let event = event::resource::lost(
            &node.name,
            format!("is lost with node {}, and starts again", node.name),
        );
        record(state, resource, event);
        let mut resource = resource.clone();
        (resource.primary.process, resource.primary.failures) = (None, 0);
        put(state, resource);
    } else if node.draining {
        stop(state, &resource.key, "its node is being drained");
    } else {
        return None;
    }
    Some(())
}

/// Restarts the primary.
pub(in crate::command) fn stop(state: &mut State, key: &ResourceKey, reason: &str) {
    stop_member(state, key, Member::Primary, reason);
}

pub(in crate::command) fn stop_member(
    state: &mut State,
    key: &ResourceKey,
    member: Member,
    reason: &str,
) {
    if let Some(mut resource) = state.resources.get(key).cloned() {
        resource.instance_mut(member).stop(reason);
        put(state, resource);
    }
}

/// Removes the processes of a node that was removed from the cluster. Volumes stay bound to that
/// node, so a resource with data does not start elsewhere.
pub(in crate::command) fn forget_node(state: &mut State, node: NodeId) {
    for mut resource in state.resources.clone().values().cloned() {
        let found = resource
            .instances_mut()
            .into_iter()
            .find(|it| it.node == Some(node));
        if let Some(it) = found {
            (it.node, it.port, it.process) = (None, None, None);
            put(state, resource);
        }
    }
}

/// Returns the resource that `report` changes, if any.
pub(in crate::command) fn changed_by<'a>(
    state: &'a State,
    node: NodeId,
    report: &Report,
) -> Option<&'a Resource> {
    let (resource, process) = state.resource_process(report.frontend)?;
    let changes = observed(state, &process.observed, report) != process.observed;
    (changes && process.node == node && report.phase != Phase::Lost).then_some(resource)
}

fn observed(state: &State, before: &Observed, report: &Report) -> Observed {
    let same_phase = report.phase == before.phase;
    Observed {
        phase: report.phase,
        since: if same_phase { before.since } else { state.now },
        address: report.address.clone().or_else(|| before.address.clone()),
        pid: report.pid.or(before.pid),
        restarted_at: before
            .restart_time(report.pid, state.now)
            .filter(|_| !state.replays(Old::NO_RESTART_TIMES)),
        reason: report.reason.clone(),
        ..before.clone()
    }
}

pub(in crate::command) fn observe(state: &mut State, mut resource: Resource, report: Report) {
    let member = resource.member_of(report.frontend);
    let Some(mut process) = resource.instance_mut(member).process.take() else {
        return;
    };
    let before = &process.observed;
    if before.phase == Phase::Healthy && state.now.since(before.since) >= STABLE_AFTER {
        resource.instance_mut(member).failures = 0;
    }
    let stop_requested = process.stop_reason.is_some();
    let reason = &report.reason;
    let event = match report.phase {
        phase if phase == before.phase => None,
        Phase::Failed if !stop_requested => Some(event::resource::failed(
            reason.stored(),
            format!("failed: {reason}"),
        )),
        Phase::Failed | Phase::Stopped => Some(event::resource::stopped("stopped")),
        Phase::Healthy => Some(event::resource::ready("is ready")),
        Phase::Unhealthy => Some(event::resource::unhealthy(
            reason,
            format!("is unhealthy: {reason}"),
        )),
        _ => None,
    };
    if let Some(event) = event {
        record_member(state, &resource, member, event);
    }
    if report.phase == Phase::Failed && !stop_requested {
        let instance = resource.instance_mut(member);
        instance.failures = instance.failures.saturating_add(1);
        instance.last_failure = Some(Failure {
            at: state.now,
            reason: report.reason,
            output: report.exit.map(|exit| exit.output).unwrap_or_default(),
        });
    } else if !report.phase.has_ended() {
        process.observed = observed(state, before, &report);
        if report.phase == Phase::Healthy && !stop_requested {
            became_ready(state, &mut resource, member, &process);
        }
        resource.instance_mut(member).process = Some(process);
    }
    put(state, resource);
}

fn became_ready(state: &mut State, resource: &mut Resource, member: Member, process: &Process) {
    resource.has_served = true;
    if member == Member::Primary && process.outdated.is_none() {
        resource.fallback = None;
    }
    if resource.temporary {
        seal_upgraded(state, &resource.key);
        converted::seal(state, &resource.key);
    }
    let Some(address) = &process.observed.address else {
        return;
    };
    let port = address.rsplit_once(':');
    resource.instance_mut(member).port = port.and_then(|(_, port)| port.parse().ok());
    let before = resource
        .instance_mut(member)
        .address
        .replace(address.clone());
    if member == Member::Primary && before.is_some_and(|before| before != *address) {
        // No route changes, but the version is a part of the stored format.
        state.reroute(&resource.key.environment);
        // These frontends have the old address in their variables.
        restart_users(state, &resource.key, |state, release, service| {
            !state.follows_resources(release, service)
        });
    }
}

/// An upgrade stops the writes only when the new version runs, in the temporary resource `target`.
fn seal_upgraded(state: &mut State, target: &ResourceKey) -> Option<()> {
    let item = state.last_restore(&target.environment)?.current_item()?;
    if !matches!(item.input, Input::Upgrade(_))
        || item.stage != Stage::LoadingDump(target.name.clone())
    {
        return None;
    }
    let mut source = state
        .source_resource(&target.environment, &item.source)
        .filter(|it| !it.is_sealed)?
        .clone();
    source.is_sealed = true;
    source.primary.stop("it is being upgraded");
    put(state, source);
    Some(())
}

/// Replaces the frontends of those services that use a resource and are `selected`.
pub(in crate::command) fn restart_users(
    state: &mut State,
    key: &ResourceKey,
    selected: fn(&State, &LoadedKey, &ServiceName) -> bool,
) {
    let before = state.clone();
    for (loaded_key, service) in before.services_using(key) {
        if selected(&before, loaded_key, service)
            && let Some(loaded) = state.loaded.get_mut(loaded_key)
        {
            loaded.restarts.insert(service.clone(), state.now);
            loaded.revision = state.index;
        }
    }
}
