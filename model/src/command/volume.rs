//! Destroys and replaces the volumes of services.

pub(super) mod size;

use std::{collections::BTreeSet, sync::Arc};

use fleet_wire::Wire;

use super::{Code, Detail, Rejection, checks::refuse_if_protected, frontend, job};
use crate::{
    State,
    cluster::{event, node::Lease},
    data::kept::Reason,
    data::volume::{Kind, size::Report},
    ids::{EnvironmentKey, NodeId, VolumeId},
    maps::retain,
    process::frontend::Frontend,
    process::job::{Job, Status},
    process::replication::Mode,
    rules::reference,
    state::replay::Old,
    state::resource_status,
};

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum VolumeCommand {
    /// Removes a volume, and keeps its data. For an agent service, removes the volume of every node.
    #[wire(1)]
    Destroy {
        #[wire(1)]
        environment: EnvironmentKey,
        #[wire(2)]
        name: String,
    },
    /// From a worker: it has deleted the data of these discarded volumes.
    #[wire(2)]
    Deleted {
        #[wire(1)]
        node: NodeId,
        #[wire(2)]
        volumes: Vec<VolumeId>,
    },
    /// Requests a size for the volume of a service or resource. `name` may also be its id.
    #[wire(20)]
    Resize {
        #[wire(1)]
        environment: EnvironmentKey,
        #[wire(2)]
        name: String,
        #[wire(3)]
        bytes: u64,
    },
    /// From the planner: a report that changes the size of a volume.
    #[wire(21)]
    ObserveSize {
        #[wire(1)]
        node: NodeId,
        #[wire(2)]
        report: Box<Report>,
    },
}

pub(super) fn apply(
    state: &mut State,
    command: VolumeCommand,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    match command {
        VolumeCommand::Destroy { environment, name } => destroy(state, &environment, &name, actor)?,
        VolumeCommand::Resize {
            environment,
            name,
            bytes,
        } => size::resize(state, &environment, &name, bytes, actor)?,
        VolumeCommand::ObserveSize { node, report } => size::observe(state, node, &report)?,
        VolumeCommand::Deleted { node, volumes } => {
            for id in volumes {
                if state.discarded_volumes.get(&id) == Some(&node) {
                    state.discarded_volumes.remove(&id);
                }
            }
        }
    }
    Ok(Detail::Done)
}

/// Returns the volume of services with this name, or all volumes of an agent service. `verb` is the
/// command, for a hint.
pub(super) fn find(
    state: &State,
    key: &EnvironmentKey,
    name: &str,
    verb: &str,
) -> Result<Vec<VolumeId>, Rejection> {
    let of_services = || state.volumes_of(key).filter(|v| v.kind.is_of_services());
    let named = of_services().filter(|volume| volume.name == name);
    let ids: Vec<VolumeId> = named.map(|volume| volume.id).collect();
    if ids.is_empty() {
        let mut all = state.volumes_of(key);
        if all.any(|volume| volume.kind == Kind::Resource && volume.name == name) {
            let message = format!("volume {name} has the data of resource {name}");
            let hint = format!("{verb} the resource: fleet resources {verb} {name}");
            return Err(Rejection::new(Code::InUse, message).hint(hint));
        }
        let (kind, names) = (format!("volume of {key}"), of_services());
        let names = names.map(|volume| volume.name.as_str());
        return Err(Rejection::unknown(Code::UnknownVolume, &kind, name, names));
    }
    Ok(ids)
}

fn destroy(
    state: &mut State,
    key: &EnvironmentKey,
    name: &str,
    actor: &Arc<str>,
) -> Result<(), Rejection> {
    let environment = reference::environment(state, key)?;
    let ids = find(state, key, name, "destroy")?;
    refuse_if_protected(environment, "have a volume destroyed")?;
    let frontends = frontends_using(state, key, name).filter(|frontend| frontend.is_live());
    let jobs = state
        .jobs_mounting(key, name)
        .filter(|job| job.status(state) != Status::Lost);
    if let Some(user) = frontends
        .map(Frontend::name)
        .chain(jobs.map(Job::name))
        .next()
    {
        let hint = "first deploy a release without the volume, or scale its services to 0";
        return Err(Rejection::new(Code::InUse, format!("{user} uses volume {name}")).hint(hint));
    }
    stop_users(state, key, name, "was destroyed");
    let message = format!("volume {name} destroyed");
    state.record(actor, Some(key), name, event::volume::destroyed(message));
    for id in ids {
        state.keep_volume(id, Reason::Destroyed);
    }
    Ok(())
}

/// Gives the [`Kind::Temporary`] volume `id`, which holds restored data, the kind `kind`, so that
/// it replaces the volume of the same name. That one is kept for `reason`, and the frontends that
/// mounted it are stopped and later replaced.
pub(super) fn adopt(state: &mut State, id: VolumeId, kind: Kind, reason: Reason) {
    let Some(volume) = state.volumes.get(&id).cloned() else {
        return;
    };
    let (key, name) = (&volume.environment, &volume.name);
    let previous = match volume.node {
        Some(node) if kind == Kind::PerNode => state.agent_volume(key, name, node),
        _ => state.named_volume(key, name),
    };
    if let Some(previous) = previous.map(|volume| volume.id) {
        stop_users(state, key, name, "was replaced");
        state.keep_volume(previous, reason);
    }
    if let Some(volume) = state.volumes.get_mut(&id) {
        volume.kind = kind;
    }
}

/// Keeps a volume whose place a resource has taken.
pub(super) fn retire(state: &mut State, id: VolumeId) {
    if let Some(volume) = state.volumes.get(&id).cloned() {
        stop_users(
            state,
            &volume.environment,
            &volume.name,
            "was replaced by a resource",
        );
        state.keep_volume(id, Reason::Replaced);
    }
}

/// Stops the frontends and jobs that mount a volume. They refer to it by name, so those on a lost
/// node must stop too. Otherwise, when the node returns, they would write to a directory that is
/// no longer in use.
pub(super) fn stop_users(state: &mut State, key: &EnvironmentKey, name: &str, what: &str) {
    let why = format!("volume {name} {what}");
    let frontends = Vec::from_iter(frontends_using(state, key, name).map(|frontend| frontend.id));
    let jobs = Vec::from_iter(state.jobs_mounting(key, name).map(|job| job.id));
    frontend::stop_all(state, frontends, &why);
    for id in jobs {
        job::stop(state, id, &why);
    }
}

fn frontends_using<'a>(
    state: &'a State,
    key: &'a EnvironmentKey,
    name: &'a str,
) -> impl Iterator<Item = &'a Frontend> {
    state.frontends_in_environment(key).filter(move |frontend| {
        let service = state.spec(&frontend.loaded, &frontend.service);
        service.is_some_and(|service| state.mounts_volume(key, service, name))
    })
}

/// Checks that removing a node loses no data.
///
/// # Errors
/// If the node has a volume other than those of agent services, whose data is specific to the node.
pub fn refuse_if_node_has_volumes(state: &State, node: NodeId) -> Result<(), Rejection> {
    let is_spare = |id| {
        let mut mirrors = state
            .mirrors
            .values()
            .filter(|it| it.fenced_since(state).is_none());
        mirrors.any(|it| it.items.iter().any(|it| it.copy == id))
            || state.resources.values().any(|it| {
                it.replication.standby.volume == Some(id)
                    && it.replication.mode != Mode::Comparing
                    && it.primary.status(state) == resource_status::Status::Running
            })
    };
    let mut volumes = state
        .volumes_on(node)
        .filter(|v| v.kind != Kind::PerNode && !is_spare(v.id));
    let Some(first) = volumes.next() else {
        return Ok(());
    };
    let others = match volumes.count() {
        0 => String::new(),
        more => format!(" and of {more} more"),
    };
    let lease = state.nodes.get(&node).map(|node| node.lease);
    let is_expected_back = state.expected_back(node).is_some_and(|at| state.now < at);
    let (node, name, key) = (&first.node_name, &first.name, &first.environment);
    if matches!(first.kind, Kind::Resource | Kind::Standby)
        && !state.is_movable(first)
        && lease == Some(Lease::Ready)
    {
        let message = format!("resource {name} of {key} needs its copy on node {node}");
        return Err(Rejection::new(Code::InUse, message).hint(format!(
            "when both of its servers run and are in sync: fleet node drain {node} --wait; \
             see fleet resources info {name} -e {} -a {}",
            key.name, key.app
        )));
    }
    let message = format!("node {node} has the only copy of volume {name} of {key}{others}");
    let moving = format!("fleet node drain {node} --move-data");
    let hint = match lease {
        Some(Lease::Lost) if !is_expected_back => format!(
            "bring it back and move the data: {moving}; to give the data up: fleet node remove \
             {node} --force"
        ),
        Some(Lease::Lost | Lease::Suspect) => {
            format!("wait until it responds, and move the data: {moving}")
        }
        _ => format!("move the data first: {moving}"),
    };
    Err(Rejection::new(Code::InUse, message).hint(hint))
}

/// For removed nodes, drops the volumes of agent services and the pending deletions. Other volumes
/// stay, so that the services that mount them wait instead of starting without their data.
pub(super) fn forget_nodes(state: &mut State, nodes: &BTreeSet<NodeId>) {
    let all = state.volumes.clone();
    let of_agents = all.values().filter(|volume| volume.kind == Kind::PerNode);
    for volume in of_agents.filter(|v| v.node.is_some_and(|node| nodes.contains(&node))) {
        state.volumes.remove(&volume.id);
    }
    // Their users on other nodes would get assignments without the mount, and after a reboot write
    // to their containers instead.
    if !state.replays(Old::MOUNTS_OUTLIVE_NFS_SERVER) {
        let exported = all.values().filter(|it| it.nfs_directory.is_some());
        for volume in exported.filter(|it| it.node.is_some_and(|node| nodes.contains(&node))) {
            stop_users(
                state,
                &volume.environment,
                &volume.name,
                "was on a removed node",
            );
        }
    }
    retain(&mut state.discarded_volumes, |_, on| !nodes.contains(on));
}
