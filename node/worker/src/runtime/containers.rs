//! Runs frontends from images. For each container, the supervisor runs a keeper.
//!
//! `worker/containers/<frontend id>` has a directory for each keeper of the frontend (the main one,
//! and one for its init step), and only root can enter it. Its group id is the first id of the
//! frontend's user id range, so that the worker can recover the range after a restart.

use std::{
    collections::BTreeMap,
    fs, io,
    ops::Range,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown},
    path::{Path, PathBuf},
    process::ExitStatus,
    sync::{Mutex, MutexGuard, PoisonError},
};

use fleet_container::{Bind, IDS_PER_CONTAINER, Network, Spec, exec, gpu::Gpu, network};

use fleet_images::ImageConfig;
use fleet_model::{
    ids::FrontendId,
    process::assignment::{AssignedImage, Assignment},
};
use fleet_supervisor::{ProcessId, ProcessSpec};

use super::{
    PATH, command,
    directories::{failed, make_dir, remove_tree},
    isolation::{Owner, Uids},
    ports,
};
use crate::{
    artefacts::{self, Layers},
    error::RuntimeError,
    launch::{Launch, Step},
    process_ids::process_id,
};

/// The node's settings for all of its containers.
#[derive(Clone, Debug)]
pub struct ContainerSettings {
    /// User and group ids of the host. Each frontend gets 65,536 of them.
    pub ids: Range<u32>,
    pub network: network::Settings,
    /// The executable that runs as the keeper.
    pub fleetd: PathBuf,
    /// Privileged containers and host paths are allowed.
    pub allow_privileged: bool,
    /// The directories of CDI specifications, which describe GPUs.
    pub cdi_dirs: Vec<PathBuf>,
}

pub(super) struct Containers {
    root: PathBuf,
    layer_store: PathBuf,
    port_sockets: PathBuf,
    fleetd: String,
    network: network::Settings,
    pub(super) allow_privileged: bool,
    pub(super) cdi_dirs: Vec<PathBuf>,
    /// The allocated ranges of user ids, by number. Range N begins at id N × [`IDS_PER_CONTAINER`].
    ranges: Mutex<Uids>,
}

impl Containers {
    pub(super) fn open(data_dir: &Path, settings: ContainerSettings) -> Result<Self, RuntimeError> {
        let root = data_dir.join("worker/containers");
        // Skip range 0, which has the users of the host.
        let first = settings.ids.start.div_ceil(IDS_PER_CONTAINER).max(1);
        let mut ranges = Uids::new(first..settings.ids.end / IDS_PER_CONTAINER);
        if root.exists() {
            recover_ranges(&root, &mut ranges).map_err(failed("read directory", &root))?;
        }
        Ok(Self {
            root,
            layer_store: data_dir.join("worker").join(artefacts::LAYER_CACHE_DIR),
            port_sockets: fleet_local::config::Paths::new(data_dir).port_sockets(),
            fleetd: settings.fleetd.to_string_lossy().into(),
            network: settings.network,
            allow_privileged: settings.allow_privileged,
            cdi_dirs: settings.cdi_dirs,
            ranges: Mutex::new(ranges),
        })
    }

    /// Returns the keeper of the frontend or of its init step, or the process that runs a
    /// post-start or pre-stop hook in the frontend's container.
    pub(super) fn process(
        &self,
        name: ProcessId,
        launch: &Launch,
        image: &AssignedImage,
        binds: Vec<Bind>,
        gpus: &[Gpu],
    ) -> Result<ProcessSpec, RuntimeError> {
        let impossible = |error: &dyn std::error::Error| RuntimeError::Permanent(error.to_string());
        let image = ImageConfig::parse(image.config.as_bytes()).map_err(|e| impossible(&e))?;
        let mut process = ProcessSpec::new(name, vec![self.fleetd.clone()]);
        if let Some(Step::PostStart | Step::PreStop) = launch.step {
            let directory = self
                .main_keeper_dir(launch.assignment.id)
                .to_string_lossy()
                .into_owned();
            let hook = launch.command().ok_or_else(command::empty)?;
            let env = environment(launch, &image);
            let words = command::after_entrypoint(&[], hook, launch.is_literal(), &env)?;
            process.argv.extend([exec::SUBCOMMAND.into(), directory]);
            process.argv.extend(words);
        } else {
            let mut spec = Spec {
                binds,
                ..self.spec(&process.id, launch, image)?
            };
            gpus.iter().for_each(|gpu| gpu.add_to(&mut spec));
            process.env = spec.to_environment().map_err(|e| impossible(&e))?;
            process.argv.extend([
                fleet_container::KEEPER_SUBCOMMAND.into(),
                process.id.to_string(),
            ]);
        }
        Ok(process)
    }

    /// The directory of the frontend's main keeper.
    pub(super) fn main_keeper_dir(&self, id: FrontendId) -> PathBuf {
        self.keeper_directory(id, &process_id(id))
    }

    /// The exit status of the container, as recorded by the keeper `name`. `None` if there is no
    /// record, as for a hook.
    pub(super) fn recorded_status(&self, id: FrontendId, name: &ProcessId) -> Option<ExitStatus> {
        fleet_container::recorded_status(&self.keeper_directory(id, name))
    }

    /// Removes the writable layers of a frontend that has ended, and frees its user ids.
    pub(super) async fn remove(&self, id: FrontendId) -> Result<(), RuntimeError> {
        remove_tree(&self.directory(id)).await?;
        // Only a killed keeper leaves this socket behind.
        let _ = fs::remove_file(fleet_network::handoff::any_port_socket(
            &self.port_sockets,
            id,
        ));
        self.ranges().release(&Owner::Frontend(id));
        Ok(())
    }

    fn spec(
        &self,
        name: &ProcessId,
        launch: &Launch,
        image: ImageConfig,
    ) -> Result<Spec, RuntimeError> {
        let assignment = &launch.assignment;
        let env = environment(launch, &image);
        let layer_name = |digest| artefacts::entry_path::<Layers>(Path::new(""), digest);
        Ok(Spec {
            name: name.to_string(),
            argv: argv(launch, &image, &env)?,
            env,
            stop_signal: image.stop_signal.as_deref().map(stop_signal).transpose()?,
            layer_store: self.layer_store(&image)?,
            layers: image.layers.iter().map(layer_name).collect(),
            first_id: match assignment.privileged {
                true => make_dir(&self.directory(assignment.id)).map(|()| 0)?,
                false => self.reserve_ids(assignment.id)?,
            },
            privileged: assignment.privileged,
            directory: self.keeper_directory(assignment.id, name),
            working_dir: image.working_dir,
            user: image.user,
            volumes: image.volumes,
            init: assignment.init,
            hostname: hostname(assignment),
            aliases: assignment.aliases.clone(),
            extra_hosts: assignment.extra_hosts.clone(),
            security: assignment.security.clone(),
            // An agent service uses the node's network.
            network: (!assignment.agent).then(|| Network {
                settings: self.network.clone(),
                ports: ports::for_container(launch, &self.port_sockets),
                links: Some(self.link_file(assignment.id)),
            }),
            ..Spec::default()
        })
    }

    /// Restricts the directory of the layers to its owner and returns it. Layers can contain
    /// set-user-id files.
    fn layer_store(&self, image: &ImageConfig) -> Result<PathBuf, RuntimeError> {
        if image.layers.is_empty() {
            return Err(RuntimeError::Permanent("the image has no files".into()));
        }
        fs::set_permissions(&self.layer_store, fs::Permissions::from_mode(0o700))
            .map_err(failed("restrict access to", &self.layer_store))?;
        Ok(self.layer_store.clone())
    }

    /// All Dockerfile builds share one range of ids, which is never released, because it owns the
    /// build cache. It is reserved under an id that no frontend has.
    pub(super) fn build_confinement(&self) -> Result<fleet_builder::Confinement, RuntimeError> {
        Ok(fleet_builder::Confinement {
            first_id: self.reserve_ids(FrontendId(u64::MAX))?,
            network: self.network.clone(),
            allow_privileged: self.allow_privileged,
        })
    }

    fn reserve_ids(&self, id: FrontendId) -> Result<u32, RuntimeError> {
        let range = self
            .ranges()
            .allocate(&Owner::Frontend(id))
            .ok_or_else(|| {
                RuntimeError::Permanent(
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

    pub(super) fn directory(&self, id: FrontendId) -> PathBuf {
        self.root.join(id.to_string())
    }

    pub(super) fn link_file(&self, id: FrontendId) -> PathBuf {
        self.directory(id).join("links")
    }

    fn keeper_directory(&self, id: FrontendId, name: &ProcessId) -> PathBuf {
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
            ranges.reserve(Owner::Frontend(FrontendId(id)), range);
        }
    }
    Ok(())
}

/// Returns `<service>-<frontend id>`, with the service name shortened to fit into 63 bytes.
fn hostname(assignment: &Assignment) -> String {
    match assignment.hostname.is_empty() {
        true => format!("{:.42}-{}", assignment.service, assignment.id),
        false => assignment.hostname.clone(),
    }
}

fn environment(launch: &Launch, image: &ImageConfig) -> BTreeMap<String, String> {
    let mut env = BTreeMap::from([
        ("PATH".into(), PATH.into()),
        ("HOSTNAME".into(), hostname(&launch.assignment)),
    ]);
    env.extend(image.env.clone());
    env.extend(launch.environment());
    env
}

fn argv(
    launch: &Launch,
    image: &ImageConfig,
    env: &BTreeMap<String, String>,
) -> Result<Vec<String>, RuntimeError> {
    let argv = match launch.command() {
        Some(command) => {
            command::after_entrypoint(&image.entrypoint, command, launch.is_literal(), env)?
        }
        None => [&image.entrypoint[..], &image.cmd].concat(),
    };
    if argv.is_empty() {
        return Err(RuntimeError::Permanent(
            "the image has neither ENTRYPOINT nor CMD; add one, or set command in the manifest"
                .into(),
        ));
    }
    Ok(argv)
}

fn stop_signal(name: &str) -> Result<i32, RuntimeError> {
    fleet_container::parse_signal(name).ok_or_else(|| {
        RuntimeError::Permanent(format!(
            "STOPSIGNAL {name:?} of the image is not a signal; use a name such as SIGQUIT"
        ))
    })
}
