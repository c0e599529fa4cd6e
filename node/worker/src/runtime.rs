//! Runs frontends as processes of the supervisor, which keeps them running while the agent
//! restarts. A frontend is either a plain process (without a container) or a keeper.
//!
//! A job runs under a session process, which serves the command's input and output.
//!
//! The supervisor keeps an exited process until [`Runtime::remove`] or [`Runtime::reset`]. Until
//! then, a repeated start has no effect. All methods are idempotent.
//!
//! Plain processes are isolated by separate uids (if fleetd is root), `no_new_privs`, an empty
//! capability set, Landlock, seccomp and cgroup limits. `fleet node describe` shows which of these
//! the machine supports. They share the kernel, the network and `/usr`, so this isolation suits the
//! apps of one organisation, not hostile workloads.
//!
//! A plain process owns `worker/frontends/<id>/data` (`HOME`) and `tmp` (`TMPDIR`), but not their
//! parent. Its code is read-only and shared with the other frontends of its release.

mod builds;
mod checks;
mod command;
mod containers;
mod directories;
mod drain;
mod gpus;
mod inventory;
mod isolation;
mod launcher;
mod limits;
pub(crate) mod mirrors;
mod mounts;
mod ports;
mod sessions;
mod source_files;
mod start;
mod volumes;

use std::{
    collections::BTreeMap,
    ops::Range,
    os::unix::process::ExitStatusExt as _,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use fleet_container::{exec, proxy::LinkFile};
use fleet_model::ids::FrontendId;
use fleet_model::process::rank::Priority;
use fleet_proto::internal::FrontendUsage;
use fleet_proto::internal::WorkerMemory;
use fleet_supervisor::{
    Capabilities, Client, EventKind, ExitStatus, ProcessExit, ProcessId, ProcessInfo, ProcessSpec,
    Refusal, User, disk::ignore_absent,
};
use tokio::sync::mpsc;

pub use self::containers::ContainerSettings;
use self::{
    containers::Containers,
    directories::{Directories, PrivateDirs},
    isolation::{Owner, Uids},
    launcher::Launcher,
    mounts::Mounts,
};
use crate::{
    artefacts,
    copies::Copies,
    error::{RuntimeError, blocking},
    exec::Sessions,
    launch::{Launch, Step},
    process_ids::{self, build_key, frontend_id, owner, process_id},
    written::WritableLayers,
};

/// The default uids of frontends. They avoid regular users, systemd's dynamic users (61184-65519)
/// and Debian's default ranges in `/etc/subuid` (100000-165535 for the first user, and eight more).
pub const UIDS: Range<u32> = 700_000..800_000;

/// The default `PATH` of frontends.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

const EXIT_CHANNEL_CAPACITY: usize = 1024;

/// The interval of polling for the start of a container, before a hook is run in it.
const CONTAINER_POLL: Duration = Duration::from_millis(50);

/// The state of a frontend in the runtime's inventory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InventoryState {
    Running {
        pid: u32,
        started_unix_ms: u64,
    },
    Exited(ProcessExit),
    /// The frontend has a step but no main process. `unobserved` is true if the step exited with an
    /// unknown status.
    OnlyStep {
        unobserved: bool,
    },
}

pub struct Runtime {
    pub(crate) supervisor: Client,
    launcher: Launcher,
    capabilities: Capabilities,
    directories: Directories,
    /// The cache of unpacked artefacts.
    code: PathBuf,
    uids: Mutex<Uids>,
    containers: Arc<Containers>,
    mounts: Mounts,
    pub(crate) layers: Arc<WritableLayers>,
    pub(crate) copies: Copies,
    pub(crate) fences: tokio::sync::watch::Sender<mirrors::Fences>,
    /// Held while the processes that use a volume are paused for its export.
    freezing: tokio::sync::Mutex<()>,
    /// Held from choosing GPUs until their container has started.
    choosing_gpus: tokio::sync::Mutex<()>,
    sessions: Arc<Sessions>,
    fleetd: PathBuf,
}

impl Runtime {
    pub async fn new(
        supervisor: Client,
        data_dir: PathBuf,
        volumes: PathBuf,
        uids: Range<u32>,
        containers: ContainerSettings,
    ) -> Result<Self, RuntimeError> {
        let capabilities = supervisor.ping().await?.capabilities;
        let directories = Directories::new(data_dir.clone());
        let sessions = Sessions::new(
            supervisor.clone(),
            data_dir.clone(),
            containers.fleetd.clone(),
        );
        let mounts = Mounts::new(&data_dir, volumes, capabilities.root);
        let mut uids = Uids::new(uids);
        mounts.recover_uids(&mut uids);
        // Existing processes keep their uids, so that a repeated start has the same spec.
        for process in supervisor.list().await? {
            // For a job, the supervisor has only the session process, which has no user of its own.
            let uid = process.user.map(|user| user.uid);
            let uid = uid.or_else(|| directories.user(frontend_id(&process.id)?));
            let frontend = owner(&process.id).map(Owner::Frontend);
            let owner = frontend.or_else(|| build_key(&process.id).map(Owner::Build));
            if let (Some(owner), Some(uid)) = (owner, uid) {
                uids.reserve(owner, uid);
            }
        }
        Ok(Self {
            launcher: Launcher::new(supervisor.clone()),
            supervisor,
            capabilities,
            code: data_dir.join("worker").join(artefacts::CODE_CACHE_DIR),
            fleetd: containers.fleetd.clone(),
            containers: Arc::new(Containers::open(&data_dir, containers)?),
            layers: Arc::new(WritableLayers::new(
                data_dir.join("worker"),
                mounts.volumes.clone(),
            )),
            directories,
            mounts,
            copies: Copies::default(),
            fences: tokio::sync::watch::Sender::default(),
            freezing: tokio::sync::Mutex::default(),
            choosing_gpus: tokio::sync::Mutex::default(),
            sessions: Arc::new(sessions),
            uids: Mutex::new(uids),
        })
    }

    #[must_use]
    pub fn capabilities(&self) -> &Capabilities {
        &self.capabilities
    }

    /// Writes the links for a container that is about to start.
    pub(crate) fn create_links(
        &self,
        id: FrontendId,
        links: &LinkFile,
    ) -> Result<(), RuntimeError> {
        directories::make_dir(&self.containers.directory(id))?;
        self.update_links(id, links)
    }

    /// Passes new links to the containers of a frontend, if it has any.
    pub(crate) fn update_links(
        &self,
        id: FrontendId,
        links: &LinkFile,
    ) -> Result<(), RuntimeError> {
        let path = self.containers.link_file(id);
        ignore_absent(links.write(&path)).map_err(directories::failed("write", &path))
    }

    /// Starts a prepared main process and returns after its exec. It may have exited by then.
    pub async fn start(&self, spec: ProcessSpec) -> Result<ProcessInfo, RuntimeError> {
        let process = self.launcher.start(spec).await?;
        Ok(with_final_exit(process, &self.containers, &self.sessions))
    }

    /// Runs a step to completion, with the directories and the user of its frontend.
    pub async fn run_step(&self, launch: &Launch) -> Result<ProcessExit, RuntimeError> {
        let id = launch.assignment.id;
        if launch.step == Some(Step::Init) {
            self.create_mounts(launch).await?;
        } else if launch.image().is_some() {
            self.wait_for_container(id).await?;
        }
        let process = self.launcher.run(self.prepare(launch)?).await?;
        self.exit_of(id, process)
    }

    /// Returns all frontends that are running or have exited and were not removed, including those
    /// of an earlier agent.
    pub async fn inventory(&self) -> Result<BTreeMap<FrontendId, InventoryState>, RuntimeError> {
        let mut found = BTreeMap::new();
        for process in inventory::list(&self.supervisor).await? {
            let process = with_final_exit(process, &self.containers, &self.sessions);
            if let Some(id) = frontend_id(&process.id) {
                let main = match (process.exit, process.pid) {
                    (None, Some(pid)) => InventoryState::Running {
                        pid,
                        started_unix_ms: process.started_at.unwrap_or_default().0,
                    },
                    (exit, _) => InventoryState::Exited(exit.unwrap_or_default()),
                };
                found.insert(id, main);
            } else if let Some(id) = owner(&process.id) {
                let unobserved = process.exit.is_some_and(|exit| exit.is_unobserved());
                found
                    .entry(id)
                    .or_insert(InventoryState::OnlyStep { unobserved });
            }
        }
        Ok(found)
    }

    /// Subscribes to the exits of main processes. To miss none, call this before
    /// [`inventory`](Self::inventory), and repeat both when the stream ends.
    pub async fn exits(&self) -> Result<mpsc::Receiver<(FrontendId, ProcessExit)>, RuntimeError> {
        let mut events = self.supervisor.events().await?;
        let (sender, receiver) = mpsc::channel(EXIT_CHANNEL_CAPACITY);
        let (containers, sessions) = (self.containers.clone(), self.sessions.clone());
        tokio::spawn(async move {
            while let Some(event) = events.recv().await {
                if event.kind == EventKind::Exited
                    && let Some(id) = frontend_id(&event.process.id)
                    && let Some(exit) = with_final_exit(event.process, &containers, &sessions).exit
                    && sender.send((id, exit)).await.is_err()
                {
                    return;
                }
            }
        });
        Ok(receiver)
    }

    /// Stops the main process within `grace` and kills the steps. Returns when all are gone.
    pub async fn stop(&self, id: FrontendId, grace: Duration) -> Result<ProcessExit, RuntimeError> {
        let process = self.supervisor.stop(&process_id(id), grace).await;
        self.kill_steps(id).await?;
        match process {
            Err(error) if error.refusal() == Some(Refusal::NotFound) => {
                Err(RuntimeError::UnknownFrontend(id))
            }
            process => self.exit_of(id, process?),
        }
    }

    /// Forgets the previous run of an exited frontend, so that it can start again after a power
    /// failure. Keeps its `HOME`, its volumes and its logs.
    pub async fn reset(&self, id: FrontendId) -> Result<(), RuntimeError> {
        self.kill_steps(id).await?;
        for name in process_ids::all(id) {
            self.supervisor.forget_exit(&name).await?;
        }
        // The container's writable layer and the frontend's scratch directories are not synced to
        // disk, so they may be damaged.
        self.mounts.remove(id).await?;
        self.remove_container(id).await
    }

    /// Removes an exited frontend with its directories and logs. Succeeds for an unknown id.
    pub async fn remove(&self, id: FrontendId) -> Result<(), RuntimeError> {
        self.kill_steps(id).await?;
        for name in process_ids::all(id) {
            self.supervisor.forget(&name).await?;
        }
        self.sessions.remove(&process_id(id)).await;
        self.directories.remove(id).await?;
        self.mounts.remove(id).await?;
        self.remove_container(id).await?;
        self.release_uid(Owner::Frontend(id)).await;
        Ok(())
    }

    async fn remove_container(&self, id: FrontendId) -> Result<(), RuntimeError> {
        let (layers, directory) = (self.layers.clone(), self.containers.directory(id));
        let kept = blocking(move || layers.keep(id)).await;
        kept.map_err(directories::failed("keep the files in", &directory))?;
        self.containers.remove(id).await
    }

    /// Returns the resource usage of the running frontends among `ids`.
    pub async fn usage(&self, ids: &[FrontendId]) -> Result<Vec<FrontendUsage>, RuntimeError> {
        let names: Vec<_> = ids.iter().copied().map(process_id).collect();
        let usages = self.supervisor.usage(&names).await?;
        let usages = usages.into_iter().filter_map(|usage| {
            Some(FrontendUsage {
                has_fixed_count: false,
                frontend_id: frontend_id(&usage.id)?.0,
                cpu_usec: usage.cpu_usec,
                memory_bytes: usage.memory_bytes,
                processes: usage.pids,
                listen_queue: 0,
            })
        });
        Ok(usages.collect())
    }

    /// Returns the memory of the node and of the running frontends among `ids`.
    pub(crate) async fn memory(
        &self,
        ids: &[FrontendId],
    ) -> Result<Option<WorkerMemory>, RuntimeError> {
        let memory = self
            .supervisor
            .memory(ids.iter().copied().map(process_id).collect())
            .await?;
        let by_id = |(id, value): (ProcessId, u64)| Some((frontend_id(&id)?.0, value));
        Ok(memory.map(|it| WorkerMemory {
            limit_bytes: it.limit_bytes,
            own_bytes: it.own_bytes,
            processes: it.processes.into_iter().filter_map(by_id).collect(),
            oom_kills: it.oom_kills.into_iter().filter_map(by_id).collect(),
        }))
    }

    pub(crate) async fn prioritise(
        &self,
        all: &[(FrontendId, Priority)],
    ) -> Result<(), RuntimeError> {
        let all = all.iter().map(|(id, it)| (process_id(*id), *it));
        Ok(self.supervisor.prioritise(all.collect()).await?)
    }

    /// Returns the spec of a plain process in the frontend's sandbox, without arguments.
    fn plain_process(&self, name: ProcessId, launch: &Launch) -> Result<ProcessSpec, RuntimeError> {
        let assignment = &launch.assignment;
        let code = artefacts::code_path(&self.code, &assignment.artefact);
        let user = self.user(&mounts::uid_owner(assignment))?;
        let private = self.directories.make(assignment.id, user, &code)?;
        let mut process = ProcessSpec {
            env: environment(launch.environment(), &private),
            cwd: code.join(&assignment.directory).components().collect(),
            user,
            sandbox: isolation::sandbox(&code, &private, ports::bindable(launch)),
            ..ProcessSpec::new(name, Vec::new())
        };
        self.mounts.grant_access(assignment, &mut process);
        Ok(process)
    }

    /// Returns the final exit of a process of frontend `id`, or an error if it has none.
    fn exit_of(&self, id: FrontendId, process: ProcessInfo) -> Result<ProcessExit, RuntimeError> {
        let process = with_final_exit(process, &self.containers, &self.sessions);
        process.exit.ok_or(RuntimeError::UnknownFrontend(id))
    }

    /// Kills the steps of a frontend. Ignores those that never ran.
    async fn kill_steps(&self, id: FrontendId) -> Result<(), RuntimeError> {
        for name in process_ids::steps(id) {
            if let Err(error) = self.supervisor.kill(&name).await
                && error.refusal() != Some(Refusal::NotFound)
            {
                return Err(error.into());
            }
        }
        Ok(())
    }

    /// Waits until the frontend's container accepts commands or has exited.
    async fn wait_for_container(&self, id: FrontendId) -> Result<(), RuntimeError> {
        let (directory, name) = (self.containers.main_keeper_dir(id), process_id(id));
        while !exec::is_available(&directory) {
            let list = self.supervisor.list().await?;
            let keeper = list.iter().find(|process| process.id == name);
            if !keeper.ok_or(RuntimeError::UnknownFrontend(id))?.is_alive() {
                break;
            }
            tokio::time::sleep(CONTAINER_POLL).await;
        }
        Ok(())
    }

    fn uids(&self) -> MutexGuard<'_, Uids> {
        self.uids.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the user of a frontend or build, or `None` if the node cannot use separate uids.
    fn user(&self, owner: &Owner) -> Result<Option<User>, RuntimeError> {
        if !self.capabilities.own_uids {
            return Ok(None);
        }
        let mut uids = self.uids();
        let uid = uids.allocate(owner).ok_or_else(|| {
            RuntimeError::Permanent(format!(
                "all {} user ids of the node are in use; widen its setting frontend_uids",
                uids.capacity()
            ))
        })?;
        Ok(Some(User { uid, gid: uid }))
    }

    /// Releases the uid of an owner that has no processes. Removes its shared memory first, so that
    /// the next owner does not inherit it.
    async fn release_uid(&self, owner: Owner) {
        let uid = self.uids().get(&owner);
        if let Some(uid) = uid {
            let free = move || {
                directories::remove_owned(
                    Path::new(isolation::SHARED_MEMORY),
                    uid,
                    directories::is_uid_in_use,
                )
            };
            let freed = tokio::task::spawn_blocking(free).await;
            if let Err(error) = freed.unwrap_or_else(|error| Err(error.into())) {
                tracing::warn!(uid, %error, "cannot free the shared memory of a released uid");
            }
        }
        self.uids().release(&owner);
    }
}

/// Adds defaults for `PATH`, `HOME` and `TMPDIR`.
fn environment(
    mut env: BTreeMap<String, String>,
    private: &PrivateDirs,
) -> BTreeMap<String, String> {
    let defaults = [
        ("PATH", PATH.to_owned()),
        ("HOME", private.data.to_string_lossy().into_owned()),
        ("TMPDIR", private.tmp.to_string_lossy().into_owned()),
    ];
    for (name, value) in defaults {
        env.entry(name.to_owned()).or_insert(value);
    }
    env
}

/// Clears the exit of a process that the supervisor still counts as alive. If the supervisor missed
/// the status, uses the one that the keeper or the session process recorded.
fn with_final_exit(
    mut process: ProcessInfo,
    containers: &Containers,
    sessions: &Sessions,
) -> ProcessInfo {
    if process.is_alive() {
        process.exit = None;
    }
    if let Some(exit) = &mut process.exit
        && exit.status() == ExitStatus::Unknown
        && let Some(id) = owner(&process.id)
        && let Some(status) = containers
            .recorded_status(id, &process.id)
            .or_else(|| sessions.recorded_status(&process.id))
    {
        (exit.code, exit.signal) = (status.code(), status.signal());
    }
    process
}
