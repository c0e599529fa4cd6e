//! Checks that the cluster can provide the mounts of a release, and creates each volume when the
//! first frontend or job that mounts it is placed on a node.

use std::collections::BTreeSet;

use super::{Code, Rejection};
use crate::{
    State,
    cluster::{event, node::Node},
    data::snapshot::SourceKind,
    data::volume::{Kind, MAX_VOLUMES, NFS_SERVER_CAPABILITY, SHARED_DIRECTORY, Volume},
    ids::{EnvironmentKey, NodeId, ServiceName, VolumeId},
    manifest::{Manifest, Service},
    placement::volumes::{nfs_server, ties_to_node},
    process::assignment::PRIVILEGED_CAPABILITY,
    state::replay::Old,
    written::FirstFiles,
};

/// Rejects a release with mounts that no node can provide, or that exceed the environment's limit
/// of volumes.
pub(super) fn check(
    state: &State,
    key: &EnvironmentKey,
    manifest: &Manifest,
) -> Result<(), Rejection> {
    for (name, service) in &manifest.services {
        if let Some(path) = service.host_path()
            && let Some(why) = state.lacks_capability(PRIVILEGED_CAPABILITY)
        {
            let message = format!(
                "service {name} mounts {path} of its node, but no node allows privileged services{why}"
            );
            return Err(Rejection::new(Code::Unsupported, message));
        }
        refuse_if_volumes_on_different_nodes(state, key, name, service)?;
        refuse_if_files_hide_volume(state, key, name, service)?;
    }
    let volumes = manifest.services.values().flat_map(Service::volumes);
    let mut names: BTreeSet<&str> = volumes.map(|(name, _)| name).collect();
    if names.is_empty() {
        return Ok(());
    }
    let EnvironmentKey { app, name } = key;
    // The environment setting `nfs` adds the volume `SHARED_DIRECTORY` to every service.
    if names.contains(SHARED_DIRECTORY)
        && let Some(why) = state.lacks_capability(NFS_SERVER_CAPABILITY)
    {
        let message = format!("environment {name} has nfs ON, but no node has an NFS server{why}");
        return Err(Rejection::new(Code::Unsupported, message).hint(format!(
            "install and start one on a worker, or: fleet env nfs {name} off -a {app}"
        )));
    }
    // The volumes of resources, such as databases, do not count.
    let existing = state.volumes_of(key).filter(|v| v.kind.is_of_services());
    names.extend(existing.map(|volume| volume.name.as_str()));
    if names.len() > MAX_VOLUMES {
        let message = format!("environment {name} can have at most {MAX_VOLUMES} volumes");
        let hint = format!("destroy unused ones: fleet volumes -a {app} -e {name}");
        return Err(Rejection::new(Code::LimitReached, message).hint(hint));
    }
    Ok(())
}

/// Rejects a service that would have to run on two nodes at once.
pub(super) fn refuse_if_volumes_on_different_nodes(
    state: &State,
    key: &EnvironmentKey,
    name: &ServiceName,
    service: &Service,
) -> Result<(), Rejection> {
    let node_bound = service.volumes();
    let node_bound = node_bound.filter(|(name, kind)| ties_to_node(state, key, name, *kind));
    let mut volumes = node_bound.filter_map(|(name, _)| state.named_volume(key, name));
    let Some(first) = volumes.next() else {
        return Ok(());
    };
    let Some(other) = volumes.find(|volume| volume.node != first.node) else {
        return Ok(());
    };
    let describe = |volume: &Volume| format!("{} on node {}", volume.name, volume.node_name);
    let hint = format!(
        "move one to the other: fleet volumes move {} --to {} -a {} -e {}",
        other.id, first.node_name, key.app, key.name
    );
    let (first, other) = (describe(first), describe(other));
    let message = format!("service {name} cannot use both volume {first} and volume {other}");
    Err(Rejection::new(Code::InvalidValue, message).hint(hint))
}

/// Creates the missing volumes of a frontend or job that is placed on `node`, and marks the shared
/// ones for export with NFS.
pub(super) fn attach(
    state: &mut State,
    key: &EnvironmentKey,
    manifest: &Manifest,
    service: &ServiceName,
    node: NodeId,
) {
    let spec = manifest.services.get(service);
    for (name, kind) in spec.into_iter().flat_map(Service::volumes) {
        let mut mounts = spec.into_iter().flat_map(Service::written_volumes);
        let first_files =
            match mounts.any(|it| it.0 == name && state.lacks_mount(key, service, it.1)) {
                true => FirstFiles::Written,
                false => FirstFiles::Image,
            };
        let name = &state.current_name(key, SourceKind::Volume, name).to_owned();
        let existing = match kind {
            Kind::PerNode => state.agent_volume(key, name, node),
            _ => state.named_volume(key, name),
        };
        let id = match existing {
            Some(volume) => volume.id,
            None => {
                let id = create(state, key, (name, kind), manifest.volume_size(name), node);
                if !state.replays(Old::NO_FIRST_FILES)
                    && let Some(volume) = state.volumes.get_mut(&id)
                {
                    volume.first_files = Some(first_files);
                }
                id
            }
        };
        let volume = state.volumes.get(&id);
        let directory = volume.and_then(|volume| state.export_directory(volume));
        if let (Some(directory), Some(volume)) = (directory.cloned(), state.volumes.get_mut(&id)) {
            volume.nfs_directory = Some(directory);
        }
    }
}

/// Creates a volume on `client_node`, where it will be mounted. If the volume is shared and that
/// node has no NFS server, it is created on a node that has one, if there is any.
fn create(
    state: &mut State,
    key: &EnvironmentKey,
    (name, kind): (&str, Kind),
    size_bytes: Option<u64>,
    client_node: NodeId,
) -> VolumeId {
    let has_nfs_server = |node: &Node| node.supports(NFS_SERVER_CAPABILITY);
    let node =
        match kind == Kind::Shared && !state.nodes.get(&client_node).is_some_and(has_nfs_server) {
            true => nfs_server(state).map_or(client_node, |server| server.id),
            false => client_node,
        };
    let id = state.create_volume(key, name, kind);
    state.request_size(id, size_bytes);
    state.bind_volume(id, node);
    let node = state.nodes.get(&node).map_or("", |node| &node.name);
    let message = format!("volume {name} created on node {node}");
    state.record_system(key, name, event::volume::created(node, message));
    id
}

/// A directory that was absent from the source, and so named a volume, can appear there later.
fn refuse_if_files_hide_volume(
    state: &State,
    key: &EnvironmentKey,
    name: &ServiceName,
    service: &Service,
) -> Result<(), Rejection> {
    let mut files = service
        .runtime
        .container
        .files
        .iter()
        .filter(|file| service.runtime.mounts.iter().all(|it| it.path != file.path));
    let Some(volume) = files.find_map(|it| {
        state
            .named_volume(key, &format!("./{}", it.source))
            .filter(|volume| volume.name.strip_prefix("./") == Some(&it.source))
    }) else {
        return Ok(());
    };
    let path = &volume.name;
    let message = format!(
        "service {name} would mount the files {path} of the source instead of the volume {path}"
    );
    Err(Rejection::new(Code::InvalidValue, message).hint(format!("to keep the volume, add the directory to .gitignore; to use the files, first run: fleet volumes rename {} unused -a {} -e {}", volume.id, key.app, key.name)))
}
