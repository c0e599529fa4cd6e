//! Frontends from images. The process that the holder runs is the container's keeper.
//!
//! `worker/containers/<frontend id>` has a directory for each of its keepers. Only root can enter
//! it. Its group is the first id of the frontend's range, which is how the next agent learns the range.

use std::{
    collections::BTreeMap,
    fs, io,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown},
    path::{Path, PathBuf},
    process::ExitStatus,
    sync::{Mutex, MutexGuard, PoisonError},
};

use fleet_container::{IDS_PER_CONTAINER, Network, Port, Spec, exec, network};

use super::{
    super::{Container, ContainerSettings, Error, FrontendKey, FrontendSpec, Step},
    PATH, command,
    directories::{failed, make_dir, remove_tree},
    names::process_id,
    rights::{Owner, Uids},
};
use fleet_supervisor::{ProcessId, ProcessSpec};

pub(super) struct Containers {
    root: PathBuf,
    port_sockets: PathBuf,
    fleetd: String,
    network: network::Settings,
    /// Range N begins at id N × [`IDS_PER_CONTAINER`].
    ranges: Mutex<Uids>,
}

impl Containers {
    pub(super) fn open(data_dir: &Path, settings: ContainerSettings) -> Result<Self, Error> {
        let root = data_dir.join("worker/containers");
        // Range 0 has the users of the host.
        let first = settings.ids.start.div_ceil(IDS_PER_CONTAINER).max(1);
        let mut ranges = Uids::new(first..settings.ids.end / IDS_PER_CONTAINER);
        if root.exists() {
            recover_ranges(&root, &mut ranges).map_err(failed("read directory", &root))?;
        }
        Ok(Self {
            root,
            port_sockets: data_dir.join("run/ports"),
            fleetd: settings.fleetd.to_string_lossy().into(),
            network: settings.network,
            ranges: Mutex::new(ranges),
        })
    }

    /// The keeper of the frontend or of its init step, or the process that runs a hook.
    pub(super) fn process(
        &self,
        name: ProcessId,
        step: Option<Step>,
        frontend: &FrontendSpec,
        container: &Container,
    ) -> Result<ProcessSpec, Error> {
        let mut process = ProcessSpec::new(name, vec![self.fleetd.clone()]);
        if let Some(Step::PostStart | Step::PreStop) = step {
            let directory = self.main(frontend.id).to_string_lossy().into_owned();
            let hook = container.command.as_ref().ok_or_else(command::empty)?;
            process.argv.extend([exec::SUBCOMMAND.into(), directory]);
            process
                .argv
                .extend(command::words(hook, &environment(frontend, container))?);
        } else {
            let env = self
                .spec(&process.id, frontend, container)?
                .to_environment();
            process.env = env.map_err(|error| Error::Impossible(error.to_string()))?;
            process
                .argv
                .extend([fleet_container::KEEP.into(), process.id.to_string()]);
        }
        Ok(process)
    }

    /// The directory of the frontend's main keeper.
    pub(super) fn main(&self, id: FrontendKey) -> PathBuf {
        self.keeper_directory(id, &process_id(id))
    }

    /// The exit status that the process recorded, if it was a keeper.
    pub(super) fn recorded_status(&self, id: FrontendKey, name: &ProcessId) -> Option<ExitStatus> {
        fleet_container::recorded_status(&self.keeper_directory(id, name))
    }

    /// Removes the writable layers of a frontend that has ended, and frees its ids.
    pub(super) async fn remove(&self, id: FrontendKey) -> Result<(), Error> {
        remove_tree(&self.directory(id)).await?;
        self.ranges().give_back(&Owner::Frontend(id));
        Ok(())
    }

    fn spec(
        &self,
        name: &ProcessId,
        frontend: &FrontendSpec,
        container: &Container,
    ) -> Result<Spec, Error> {
        let image = &container.config;
        let env = environment(frontend, container);
        let is_main = *name == process_id(frontend.id);
        let port = frontend.port.filter(|_| is_main).map(|node_port| Port {
            node_host: container.node_host.clone(),
            node_port,
            inner_port: frontend.manifest_port.unwrap_or(node_port),
            socket_dir: self.port_sockets.clone(),
        });
        let layers = container.layers.iter().filter_map(|path| path.file_name());
        Ok(Spec {
            name: name.to_string(),
            argv: argv(container, &env)?,
            env,
            stop_signal: image.stop_signal.as_deref().map(stop_signal).transpose()?,
            layer_store: layer_store(container)?,
            layers: layers.map(PathBuf::from).collect(),
            first_id: self.reserve_ids(frontend.id)?,
            directory: self.keeper_directory(frontend.id, name),
            working_dir: image.working_dir.clone(),
            user: image.user.clone(),
            volumes: image.volumes.clone(),
            init: container.init,
            hostname: container.hostname.clone(),
            security: container.security.clone(),
            network: (!container.host_network).then(|| Network {
                settings: self.network.clone(),
                port,
            }),
        })
    }

    fn reserve_ids(&self, id: FrontendKey) -> Result<u32, Error> {
        let range = self.ranges().take(&Owner::Frontend(id)).ok_or_else(|| {
            Error::Impossible(
                "the node has no free user ids for a container; widen its setting container_ids"
                    .into(),
            )
        })?;
        let first_id = range * IDS_PER_CONTAINER;
        let directory = self.directory(id);
        make_dir(&directory)?;
        chown(&directory, None, Some(first_id)).map_err(failed("set the group of", &directory))?;
        Ok(first_id)
    }

    fn directory(&self, id: FrontendKey) -> PathBuf {
        self.root.join(id.to_string())
    }

    fn keeper_directory(&self, id: FrontendKey, name: &ProcessId) -> PathBuf {
        self.directory(id).join(name.as_str())
    }

    fn ranges(&self) -> MutexGuard<'_, Uids> {
        self.ranges.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn recover_ranges(root: &Path, ranges: &mut Uids) -> io::Result<()> {
    for entry in fs::read_dir(root)? {
        let entry = entry?;
        if let Ok(id) = entry.file_name().to_string_lossy().parse()
            && let range @ 1.. = entry.metadata()?.gid() / IDS_PER_CONTAINER
        {
            ranges.keep(Owner::Frontend(FrontendKey(id)), range);
        }
    }
    Ok(())
}

/// Returns the parent of the layers, closed to other users because layers have set-user-id files.
fn layer_store(container: &Container) -> Result<PathBuf, Error> {
    let store = container.layers.first().and_then(|layer| layer.parent());
    let store = store.ok_or_else(|| Error::Impossible("the image has no files".into()))?;
    fs::set_permissions(store, fs::Permissions::from_mode(0o700))
        .map_err(failed("restrict access to", store))?;
    Ok(store.to_owned())
}

fn environment(frontend: &FrontendSpec, container: &Container) -> BTreeMap<String, String> {
    let mut env = BTreeMap::from([
        ("PATH".into(), PATH.into()),
        ("HOSTNAME".into(), container.hostname.clone()),
    ]);
    env.extend(container.config.env.clone());
    env.extend(frontend.env.clone());
    env
}

fn argv(container: &Container, env: &BTreeMap<String, String>) -> Result<Vec<String>, Error> {
    let mut argv = container.config.entrypoint.clone();
    // `ENTRYPOINT [""]` resets the entrypoint of the base image.
    if argv == [""] {
        argv.clear();
    }
    argv.extend(match &container.command {
        Some(command) => command::words(command, env)?,
        None => container.config.cmd.clone(),
    });
    if argv.is_empty() {
        return Err(Error::Impossible(
            "the image has neither ENTRYPOINT nor CMD; add one, or set command in the manifest"
                .into(),
        ));
    }
    Ok(argv)
}

fn stop_signal(name: &str) -> Result<i32, Error> {
    fleet_container::parse_signal(name).ok_or_else(|| {
        Error::Impossible(format!(
            "STOPSIGNAL {name:?} of the image is not a signal; use a name such as SIGQUIT"
        ))
    })
}
