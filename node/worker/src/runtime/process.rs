//! Frontends as processes of the holder: plain processes, or the keepers of [`containers`].
//!
//! What protects plain processes from one another: a uid each (when fleetd is root), `no_new_privs`, no
//! capabilities, Landlock, seccomp, and cgroup limits, as far as the machine has these; the
//! capability ladder of `node describe` says which. They share the kernel, the network and `/usr`:
//! this is for apps of one organisation, not for hostile tenants.
//!
//! On disk, under the directory given to [`ProcessRuntime::new`]: `<frontend id>/data` is its
//! `HOME` and `<frontend id>/tmp` its `TMPDIR`, both its own, though what they lie in is not; its
//! code lies elsewhere, read-only.
//!
//! The holder knows a frontend as `f-17` and its steps as `f-17.init`, `f-17.post-start` and
//! `f-17.pre-stop`.

mod command;
mod containers;
mod directories;
mod inventory;
mod launcher;
mod limits;
mod names;
mod rights;
mod sessions;
mod workshop;

use std::{
    collections::BTreeMap,
    ops::Range,
    os::unix::process::ExitStatusExt as _,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use fleet_container::exec;
use tokio::sync::mpsc;

pub(crate) use self::names::process_id;
use self::{
    containers::Containers,
    directories::Directories,
    launcher::Launcher,
    limits::held_to,
    names::{build_key, frontend_key, owner, step_id},
    rights::{Owner, Uids},
};
use super::{
    ContainerSettings, Error, Exit, ExitStatus, Exited, FrontendKey, FrontendSpec, Prepared,
    Program, Running, Runtime, Step, Usage,
};
use crate::exec::{Error as SessionError, Sessions};
use fleet_local::clock::BootTime;
use fleet_supervisor::{
    Capabilities, Client, EventKind, ProcessId, ProcessInfo, ProcessSpec, Refusal,
};

/// Uids of frontends when fleetd is root: outside those of users, of systemd's dynamic users
/// (61184-65519), and of `/etc/subuid` as Debian hands it out (100000-165535 for the first user,
/// and so on for eight more).
pub const UIDS: Range<u32> = 700_000..800_000;

/// Where programs are looked up unless the release says otherwise.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Exits that may wait to be read.
const UNREAD_EXITS: usize = 1024;

/// How often a hook checks whether its container has started.
const CONTAINER_POLL: Duration = Duration::from_millis(50);

/// Runs frontends as processes of a holder.
pub struct ProcessRuntime {
    holder: Client,
    launcher: Launcher,
    capabilities: Capabilities,
    directories: Directories,
    uids: Mutex<Uids>,
    containers: Arc<Containers>,
    sessions: Arc<Sessions>,
    fleetd: PathBuf,
}

impl ProcessRuntime {
    /// `data_dir` is that of the node; frontends get their directories in `worker/frontends` of it.
    pub async fn new(
        holder: Client,
        data_dir: PathBuf,
        uids: Range<u32>,
        containers: ContainerSettings,
    ) -> Result<Self, Error> {
        let capabilities = holder.ping().await.map_err(unavailable)?.capabilities;
        let directories = Directories::new(data_dir.clone());
        let sessions = Sessions::new(holder.clone(), data_dir.clone(), containers.fleetd.clone());
        let mut uids = Uids::new(uids);
        // A repeated order must find its frontend with the rights it was started with.
        for process in holder.list().await.map_err(unavailable)? {
            // Of a job, the holder knows only the session process, which has no user of its own.
            let uid = process.user.map(|user| user.uid);
            let uid = uid.or_else(|| directories.user(frontend_key(&process.id)?));
            let frontend = owner(&process.id).map(Owner::Frontend);
            let owner = frontend.or_else(|| build_key(&process.id).map(Owner::Build));
            if let (Some(owner), Some(uid)) = (owner, uid) {
                uids.keep(owner, uid);
            }
        }
        Ok(Self {
            launcher: Launcher::new(holder.clone()),
            holder,
            capabilities,
            fleetd: containers.fleetd.clone(),
            containers: Arc::new(Containers::open(&data_dir, containers)?),
            directories,
            sessions: Arc::new(sessions),
            uids: Mutex::new(uids),
        })
    }

    /// What this node can enforce.
    #[must_use]
    pub fn capabilities(&self) -> &Capabilities {
        &self.capabilities
    }

    /// Ends a step that may never have been, or have ended long ago.
    async fn end_step(&self, id: FrontendKey, step: Step) -> Result<(), Error> {
        match self.holder.kill(&step_id(id, step)).await {
            Err(error) if error.refusal() != Some(Refusal::Unknown) => Err(failed(id, error)),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    fn uids(&self) -> std::sync::MutexGuard<'_, Uids> {
        self.uids.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A frontend of which the holder knows.
    async fn find(&self, id: FrontendKey) -> Result<Running, Error> {
        let list = self.holder.list().await.map_err(unavailable)?;
        let found = frontends(list).find(|(found, _)| *found == id);
        found
            .map(|(id, process)| running(id, process, &self.containers, &self.sessions))
            .ok_or(Error::Unknown(id))
    }

    /// Whom it runs as: the user of fleetd itself where there are no others.
    fn user(&self, owner: &Owner) -> Result<Option<fleet_supervisor::User>, Error> {
        if !self.capabilities.own_uids {
            return Ok(None);
        }
        let mut uids = self.uids();
        let uid = uids.take(owner).ok_or_else(|| {
            Error::Impossible(format!(
                "all {} user ids of the node are in use; widen its setting frontend_uids",
                uids.capacity()
            ))
        })?;
        Ok(Some(fleet_supervisor::User { uid, gid: uid }))
    }

    /// Takes back the uid of one of which nothing runs any more, and frees the memory it shared before another has it.
    async fn give_back(&self, owner: Owner) {
        let uid = self.uids().of(&owner);
        if let Some(uid) = uid {
            let free = move || match directories::somebody_runs_as(uid)? {
                // Of another cluster on this machine, which gives the same uids.
                true => Ok(()),
                false => directories::remove_owned(Path::new(rights::SHARED_MEMORY), uid),
            };
            let freed = tokio::task::spawn_blocking(free).await;
            // No reason to keep the rest of it.
            if let Err(error) = freed.unwrap_or_else(|error| Err(error.into())) {
                tracing::warn!(uid, %error, "shared memory of a user that has ended could not be freed");
            }
        }
        self.uids().give_back(&owner);
    }

    /// Waits until the frontend's container accepts commands, or has ended.
    async fn container_started(&self, id: FrontendKey) -> Result<(), Error> {
        let directory = self.containers.main(id);
        while !exec::is_available(&directory) {
            let frontend = self.find(id).await?;
            if frontend.exit.is_some() {
                break;
            }
            tokio::time::sleep(CONTAINER_POLL).await;
        }
        Ok(())
    }

    fn specification(&self, step: Option<Step>, spec: FrontendSpec) -> Result<ProcessSpec, Error> {
        let id = spec.id;
        let name = step.map_or_else(|| process_id(id), |step| step_id(id, step));
        let mut process = match &spec.program {
            Program::Process {
                code,
                directory,
                command,
            } => {
                let user = self.user(&Owner::Frontend(id))?;
                let own = self.directories.make(id, user, code)?;
                let env = environment(spec.env, &own);
                let mut process = ProcessSpec::new(name, command::argv(command, &env)?);
                process.sandbox = rights::sandbox(code, &own, spec.port);
                process.user = user;
                process.env = env;
                process.cwd.clone_from(directory);
                let ports = spec.manifest_port.zip(spec.port);
                process.port_redirect = ports
                    .filter(|_| step.is_none() && !command::names_port(command))
                    .map(|(from, to)| fleet_supervisor::PortRedirect { from, to });
                process
            }
            // Without a cgroup, a container would outlive a keeper that is killed.
            Program::Container(_)
                if self.capabilities.cgroups == fleet_supervisor::Cgroups::None =>
            {
                let problem = &self.capabilities.cgroup_problem;
                return Err(Error::Impossible(format!(
                    "containers need cgroups, but {problem}"
                )));
            }
            Program::Container(container) => {
                self.containers.process(name, step, &spec, container)?
            }
        };
        process.limits = held_to(spec.limits, None);
        process.stop_grace = spec.termination_grace;
        process.tenured = spec.singleton;
        if let Some(job) = spec.job.filter(|_| step.is_none()) {
            let keeper = matches!(spec.program, Program::Container(_));
            process = self.sessions.job(process, job, keeper);
        }
        Ok(process)
    }
}

impl Runtime for ProcessRuntime {
    type Plan = ProcessSpec;

    async fn prepare(&self, spec: FrontendSpec) -> Result<Prepared<ProcessSpec>, Error> {
        let id = spec.id;
        // A few directories; the code was unpacked by others.
        let plan = self.specification(None, spec)?;
        Ok(Prepared { id, plan })
    }

    async fn start(&self, prepared: Prepared<ProcessSpec>) -> Result<Running, Error> {
        let id = prepared.id;
        match self.launcher.start(prepared.plan).await {
            Ok(process) => Ok(running(id, process, &self.containers, &self.sessions)),
            // An id is used once: whatever has it is this frontend, started by an earlier order.
            Err(error) if error.refusal() == Some(Refusal::Conflict) => self.find(id).await,
            Err(error) => Err(failed(id, error)),
        }
    }

    async fn run_step(&self, step: Step, spec: FrontendSpec) -> Result<Exit, Error> {
        let id = spec.id;
        if step != Step::Init && matches!(spec.program, Program::Container(_)) {
            self.container_started(id).await?;
        }
        let plan = self.specification(Some(step), spec)?;
        let process = self.launcher.run(plan).await;
        let process = process.map_err(|error| failed(id, error))?;
        running(id, process, &self.containers, &self.sessions)
            .exit
            .ok_or(Error::Unknown(id))
    }

    async fn exec_check(
        &self,
        id: FrontendKey,
        argv: &[String],
        timeout: Duration,
    ) -> Result<(), String> {
        exec::check(&self.containers.main(id), argv, timeout).await
    }

    async fn open_session(
        &self,
        id: FrontendKey,
        frontend: Option<FrontendSpec>,
        open: &fleet_proto::v1::SessionOpen,
    ) -> Result<tokio::net::UnixStream, SessionError> {
        let process = self.session_process(id, frontend, open).await?;
        self.sessions.connect(&process).await
    }

    async fn adopt(&self) -> Result<Vec<Running>, Error> {
        let list = inventory::list(&self.holder).await.map_err(unavailable)?;
        let mut found = BTreeMap::new();
        let (mains, others) = list
            .into_iter()
            .partition::<Vec<_>, _>(|process| frontend_key(&process.id).is_some());
        for process in mains.into_iter().chain(others) {
            if let Some(id) = owner(&process.id) {
                found
                    .entry(id)
                    .or_insert_with(|| running(id, process, &self.containers, &self.sessions));
            }
        }
        Ok(found.into_values().collect())
    }

    async fn stop(&self, id: FrontendKey, grace: Duration) -> Result<Exit, Error> {
        let process = self.holder.stop(&process_id(id), grace).await;
        for step in Step::ALL {
            self.end_step(id, step).await?;
        }
        let process = process.map_err(|error| failed(id, error))?;
        running(id, process, &self.containers, &self.sessions)
            .exit
            .ok_or(Error::Unknown(id))
    }

    async fn revive(&self, id: FrontendKey) -> Result<(), Error> {
        for step in Step::ALL {
            let name = step_id(id, step);
            self.end_step(id, step).await?;
            let forgotten = self.holder.forget_exit(&name).await;
            forgotten.map_err(|error| failed(id, error))?;
        }
        let forgotten = self.holder.forget_exit(&process_id(id)).await;
        forgotten.map_err(|error| failed(id, error))?;
        // A writable layer is not synced, so it may be damaged.
        self.containers.remove(id).await
    }

    async fn remove(&self, id: FrontendKey) -> Result<(), Error> {
        for step in Step::ALL {
            let name = step_id(id, step);
            self.end_step(id, step).await?;
            let forgotten = self.holder.forget(&name).await;
            forgotten.map_err(|error| failed(id, error))?;
        }
        self.holder
            .forget(&process_id(id))
            .await
            .map_err(|error| failed(id, error))?;
        self.sessions.remove(&process_id(id)).await;
        self.directories.remove(id).await?;
        self.containers.remove(id).await?;
        self.give_back(Owner::Frontend(id)).await;
        Ok(())
    }

    async fn renew(&self, until: BootTime) -> Result<(), Error> {
        self.holder.renew(until).await.map_err(unavailable)
    }

    async fn usage(&self, ids: &[FrontendKey]) -> Result<Vec<Usage>, Error> {
        let names: Vec<ProcessId> = ids.iter().map(|id| process_id(*id)).collect();
        let usages = self.holder.usage(&names).await.map_err(unavailable)?;
        let usages = usages.into_iter().filter_map(|usage| {
            let id = frontend_key(&usage.id)?;
            Some(Usage {
                id,
                cpu_usec: usage.cpu_usec,
                memory_bytes: usage.memory_bytes,
                processes: usage.pids,
            })
        });
        Ok(usages.collect())
    }

    async fn exits(&self) -> Result<mpsc::Receiver<Exited>, Error> {
        let mut events = self.holder.events().await.map_err(unavailable)?;
        let (sender, receiver) = mpsc::channel(UNREAD_EXITS);
        let (containers, sessions) = (self.containers.clone(), self.sessions.clone());
        tokio::spawn(async move {
            while let Some(event) = events.recv().await {
                let Some(id) = frontend_key(&event.process.id) else {
                    continue;
                };
                if event.kind != EventKind::Exited {
                    continue;
                }
                let Some(exit) = running(id, event.process, &containers, &sessions).exit else {
                    continue;
                };
                if sender.send(Exited { id, exit }).await.is_err() {
                    return;
                }
            }
        });
        Ok(receiver)
    }

    async fn tail(&self, id: FrontendKey, lines: u32) -> Result<Vec<String>, Error> {
        self.holder
            .tail(&process_id(id), lines)
            .await
            .map_err(|error| failed(id, error))
    }
}

/// The variables of the release, and where its own directories are. The release may say otherwise.
fn environment(
    mut env: BTreeMap<String, String>,
    own: &directories::Own,
) -> BTreeMap<String, String> {
    let defaults = [
        ("PATH", PATH.to_owned()),
        ("HOME", own.data.to_string_lossy().into_owned()),
        ("TMPDIR", own.tmp.to_string_lossy().into_owned()),
    ];
    for (name, value) in defaults {
        env.entry(name.to_owned()).or_insert(value);
    }
    env
}

fn frontends(list: Vec<ProcessInfo>) -> impl Iterator<Item = (FrontendKey, ProcessInfo)> {
    list.into_iter()
        .filter_map(|process| Some((frontend_key(&process.id)?, process)))
}

fn running(
    id: FrontendKey,
    process: ProcessInfo,
    containers: &Containers,
    sessions: &Sessions,
) -> Running {
    let mut exit = ended(&process);
    if let Some(exit) = &mut exit
        && exit.status == ExitStatus::Unknown
        && let Some(status) = containers
            .recorded_status(id, &process.id)
            .or_else(|| sessions.recorded_status(&process.id))
    {
        let signal = status.signal().map_or(exit.status, ExitStatus::Signal);
        exit.status = status.code().map_or(signal, ExitStatus::Code);
    }
    Running {
        id,
        pid: process.pid,
        started_at: process.started_at,
        exit,
        only_step: frontend_key(&process.id).is_none(),
    }
}

/// How a process ended of which nothing runs any more.
fn ended(process: &ProcessInfo) -> Option<Exit> {
    let exit = process.exit.as_ref().filter(|_| !process.is_alive())?;
    Some(Exit {
        status: match exit.status {
            fleet_supervisor::ExitStatus::Code(code) => ExitStatus::Code(code),
            fleet_supervisor::ExitStatus::Signal(signal) => ExitStatus::Signal(signal),
            fleet_supervisor::ExitStatus::Unknown => ExitStatus::Unknown,
        },
        out_of_memory: exit.oom_killed,
        tenure_over: exit.tenure_over,
        at: exit.at,
        last_lines: exit.last_lines.clone(),
    })
}

fn failed(id: FrontendKey, error: fleet_supervisor::Error) -> Error {
    match error.refusal() {
        Some(Refusal::Unknown) => Error::Unknown(id),
        Some(Refusal::Spawn { .. }) => Error::NotExecutable {
            message: error.to_string(),
        },
        Some(Refusal::Invalid | Refusal::TenureOver) => Error::Impossible(error.to_string()),
        _ => unavailable(error),
    }
}

fn unavailable(error: fleet_supervisor::Error) -> Error {
    Error::Unavailable(Box::new(error))
}
