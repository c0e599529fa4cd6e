//! Resolves the mounts of a service for the node that runs it.

use crate::{
    State,
    data::volume::{Kind, Volume},
    ids::{EnvironmentKey, LoadedKey, NodeId, ServiceName},
    manifest::{Manifest, ServiceMount, Storage},
    process::assignment::{Mount, MountSource},
};

/// Returns the mounts of a frontend or job on `node`, parents before the mounts inside them.
///
/// A volume is left out if it was destroyed, or if its replacement is on another node. The
/// frontends and jobs that mount it are already stopping.
#[must_use]
pub fn resolve(
    state: &State,
    release: &LoadedKey,
    manifest: &Manifest,
    service: &ServiceName,
    node: NodeId,
) -> Vec<Mount> {
    let key = &release.environment;
    let fallback = state.fallback(release, service).filter(|it| it.is_in_use());
    let Some(service) = manifest.services.get(service) else {
        return Vec::new();
    };
    let source = |storage: &Storage| match storage {
        Storage::Volume(_) | Storage::Shared(_) => {
            let (name, kind) = service.volume_of(storage)?;
            let volume = match kind {
                // The service has `agent: true`, so each node runs one frontend with its own
                // volume.
                Kind::PerNode => state.agent_volume(key, name, node),
                _ => state.named_volume(key, name),
            };
            volume_source(state, volume?, node)
        }
        Storage::Empty {
            name,
            memory,
            size_limit,
        } => Some(MountSource::Empty {
            name: name.clone(),
            memory: *memory,
            size_limit: *size_limit,
        }),
        Storage::Config(id) => {
            let content = match fallback.and_then(|it| it.configs.get(id)) {
                Some(earlier) => earlier,
                None => config(state, key, Some(manifest), id),
            };
            Some(MountSource::File(content.as_bytes().into()))
        }
        Storage::Host(path) => Some(MountSource::Host(path.clone())),
    };
    let mount = |mount: &ServiceMount| {
        let source = source(&mount.storage)?;
        let volume = match source {
            MountSource::Volume(id) => state.volumes.get(&id),
            _ => None,
        };
        Some(Mount {
            read_only: mount.read_only,
            fill: service
                .runtime
                .container
                .filled_volumes
                .contains(&mount.path),
            first_files: volume
                .and_then(|it| it.first_files)
                .filter(|_| !mount.read_only && service.fills(&mount.path)),
            size_bytes: volume.and_then(Volume::size_to_enforce),
            ..Mount::new(source, &mount.path)
        })
    };
    let mut mounts: Vec<Mount> = service.runtime.mounts.iter().filter_map(mount).collect();
    mounts.extend(service.runtime.container.files.iter().map(|it| Mount {
        read_only: true,
        ..Mount::new(MountSource::Source(it.source.clone()), &it.path)
    }));
    mounts.sort_by(|a, b| a.path.cmp(&b.path));
    mounts
}

fn volume_source(state: &State, volume: &Volume, node: NodeId) -> Option<MountSource> {
    let server = state.nodes.get(&volume.node?)?;
    match &volume.nfs_directory {
        // The NFS server itself also mounts with NFS, so that all frontends see the same owner and
        // permissions.
        Some(directory) => Some(MountSource::Nfs {
            server: server.host().to_owned(),
            directory: directory.clone(),
            volume: volume.id,
        }),
        None => (server.id == node).then_some(MountSource::Volume(volume.id)),
    }
}

/// Returns the content of a config, a text that is mounted as a file: the value of `config set`,
/// else that of the manifest. A config without either is empty, as in Convox.
#[must_use]
pub fn config<'a>(
    state: &'a State,
    key: &EnvironmentKey,
    manifest: Option<&'a Manifest>,
    id: &str,
) -> &'a str {
    let set = || Some(&**state.environments.get(key)?.settings.configs.get(id)?);
    let declared = || manifest?.configs.get(id).map(String::as_str);
    set().or_else(declared).unwrap_or_default()
}
