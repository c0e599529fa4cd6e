//! Sessions on this node. A session is a command that a client runs in a frontend (`fleet exec`),
//! or a job.
//!
//! Each session is a [`process`] that listens on a unix socket. It is a child of the supervisor, so
//! the agent keeps no state about it, and only [relays](service) messages.

mod config;
pub mod process;
pub(super) mod service;

use std::{
    fs::File,
    os::fd::AsRawFd as _,
    path::{Path, PathBuf},
    process::ExitStatus,
    time::Duration,
};

use fleet_model::process::assignment::AssignedJob;
use fleet_proto::{
    internal::Compressed,
    v1::{SessionCommand, TerminalSize},
};
use prost::Message as _;
use tokio::{net::UnixStream, sync::Mutex};

use self::config::{Config, Kind};
use super::error::RuntimeError;
use fleet_supervisor::{ProcessId, ProcessInfo, ProcessSpec, disk::ignore_absent};

/// The maximum number of sessions on one node, not counting jobs.
const MAX_SESSIONS: usize = 256;
/// The supervisor remembers this many ended sessions, so that a client's late retry does not run
/// the command again.
const MAX_ENDED_SESSIONS: usize = 64;
const MAX_COMMAND_BYTES: usize = 64 << 10;

/// The attempts to connect to a new session. Attempt N is followed by a pause of N ms: 20 s in
/// total.
const CONNECT_ATTEMPTS: u64 = 200;
const STOP_GRACE: Duration = Duration::from_secs(2);

const PROCESS_ID_PREFIX: &str = "x-";
/// The subcommand of `fleetd` that runs a session.
const SUBCOMMAND: &str = "session";
const SOCKET: &str = "socket";
const SHELL: [&str; 3] = [
    "/bin/sh",
    "-c",
    "command -v bash >/dev/null && exec bash; exec /bin/sh",
];

/// Why a session could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{0}")]
    Invalid(&'static str),
    #[error("the frontend is not running; list the running ones with fleet ps")]
    NotRunning,
    #[error("the session has ended")]
    Ended,
    #[error("the node has reached its limit of {MAX_SESSIONS} sessions; close one and try again")]
    TooMany,
    #[error("the session process failed: {0}")]
    Failed(String),
    #[error("the session process does not accept connections")]
    Unresponsive,
    #[error(transparent)]
    Supervisor(#[from] fleet_supervisor::Error),
    #[error(transparent)]
    Runtime(#[from] RuntimeError),
}

/// Where a command runs.
pub(super) struct Target {
    /// The frontend's id and limits. Without a container, also its variables, directory, user and
    /// sandbox.
    pub(super) process: ProcessSpec,
    /// The directory of the frontend's keeper.
    pub(super) container: Option<PathBuf>,
}

pub(super) struct Sessions {
    supervisor: fleet_supervisor::Client,
    data_dir: PathBuf,
    fleetd: PathBuf,
    /// Held from counting the sessions until the new one has started.
    starting: Mutex<()>,
}

impl Sessions {
    pub(super) fn new(
        supervisor: fleet_supervisor::Client,
        data_dir: PathBuf,
        fleetd: PathBuf,
    ) -> Self {
        Self {
            supervisor,
            data_dir,
            fleetd,
            starting: Mutex::default(),
        }
    }

    /// Wraps a job's process in a session process with the same id. `keeper` is true if the job
    /// runs in a container.
    pub(super) fn job(&self, process: ProcessSpec, job: AssignedJob, keeper: bool) -> ProcessSpec {
        let attached = job.attached;
        let kind = Kind::Job { attached, keeper };
        let terminal = job.terminal.map(|size| TerminalSize {
            rows: size.rows,
            columns: size.columns,
        });
        let config = Config::new(&self.data_dir, &process.id, kind, terminal, &process);
        let session = config.to_process(&self.fleetd);
        ProcessSpec {
            argv: session.argv,
            env: session.env,
            cwd: session.cwd,
            user: session.user,
            sandbox: session.sandbox,
            ..process
        }
    }

    /// Starts a session, unless it was started before. `target` is needed only for a new session.
    pub(super) async fn start(
        &self,
        id: &ProcessId,
        command: &SessionCommand,
        compressed: Compressed,
        target: Option<Target>,
    ) -> Result<(), Error> {
        validate(command)?;
        let _starting = self.starting.lock().await;
        let mut sessions = self.supervisor.list().await?;
        sessions.retain(|process| process.id.as_str().starts_with(PROCESS_ID_PREFIX));
        if sessions.iter().any(|session| session.id == *id) {
            return Ok(());
        }
        if sessions.iter().filter(|session| session.is_alive()).count() >= MAX_SESSIONS {
            return Err(Error::TooMany);
        }
        self.forget_ended(sessions, MAX_ENDED_SESSIONS).await?;

        let Target {
            mut process,
            container,
        } = target.ok_or(Error::NotRunning)?;
        process.env.extend(command.env.clone());
        process.argv = match &command.argv[..] {
            [] => SHELL.map(String::from).into(),
            argv => argv.into(),
        };
        // Whether `argv[0]` names a tool that is built into fleetd, as for `fleet cp`.
        let tool = command.tool;
        let kind = Kind::Exec {
            tool,
            container,
            compressed: compressed.into(),
        };
        let config = Config::new(&self.data_dir, id, kind, command.terminal, &process);
        let session = ProcessSpec {
            limits: process.limits,
            stop_grace: STOP_GRACE,
            ..config.to_process(&self.fleetd)
        };
        self.supervisor.start(session).await?;
        Ok(())
    }

    /// Removes the ended sessions among `processes` with their logs, except the latest `keep`.
    pub(super) async fn forget_ended(
        &self,
        mut processes: Vec<ProcessInfo>,
        keep: usize,
    ) -> Result<(), fleet_supervisor::Error> {
        processes.retain(|it| it.id.as_str().starts_with(PROCESS_ID_PREFIX) && !it.is_alive());
        processes.sort_by_key(|session| session.exit.as_ref().map(|exit| exit.at));
        for session in processes.iter().rev().skip(keep) {
            self.remove(&session.id).await;
            self.supervisor.forget(&session.id).await?;
        }
        Ok(())
    }

    pub(super) async fn connect(&self, id: &ProcessId) -> Result<UnixStream, Error> {
        for attempt in 1..=CONNECT_ATTEMPTS {
            if let Ok(directory) = File::open(directory(&self.data_dir, id))
                && let Ok(socket) = UnixStream::connect(short_path(&directory, SOCKET)).await
            {
                return Ok(socket);
            }
            let mut all = self.supervisor.list().await?.into_iter();
            let session = all.find(|process| process.id == *id).ok_or(Error::Ended)?;
            if let Some(mut exit) = session.exit {
                // Except for a job, a session process prints only its own errors.
                let reason = exit.output.pop();
                let reason = reason.filter(|_| id.as_str().starts_with(PROCESS_ID_PREFIX));
                return Err(reason.map_or(Error::Ended, Error::Failed));
            }
            tokio::time::sleep(Duration::from_millis(attempt)).await;
        }
        Err(Error::Unresponsive)
    }

    /// Returns the status that a job recorded itself, in case the supervisor missed its exit.
    pub(super) fn recorded_status(&self, id: &ProcessId) -> Option<ExitStatus> {
        fleet_container::recorded_status(&directory(&self.data_dir, id))
    }

    /// Removes the files of a session that has ended, if there are any.
    pub(super) async fn remove(&self, id: &ProcessId) {
        let removed = tokio::fs::remove_dir_all(directory(&self.data_dir, id)).await;
        if let Err(error) = ignore_absent(removed) {
            tracing::warn!(%id, %error, "cannot remove the directory of a session");
        }
    }
}

/// Converts the session id that a client chose to the id of the supervisor's process.
pub(super) fn session_id(id: &str) -> Result<ProcessId, Error> {
    ProcessId::parse(&format!("{PROCESS_ID_PREFIX}{id}"))
        .ok()
        .filter(|_| id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit()))
        .ok_or(Error::Invalid(
            "a session id must be 32 lower-case hex digits",
        ))
}

fn validate(command: &SessionCommand) -> Result<(), Error> {
    let SessionCommand { argv, env, .. } = command;
    let mut texts = argv.iter().chain(env.keys()).chain(env.values());
    Err(Error::Invalid(
        if command.encoded_len() > MAX_COMMAND_BYTES {
            "the command is longer than 64 KiB; pass the data on standard input"
        } else if texts.any(|text| text.contains('\0')) {
            "the command or a variable contains a NUL byte"
        } else if env.keys().any(|name| name.is_empty() || name.contains('=')) {
            "the name of a variable is empty or contains \"=\""
        } else if argv.first().map_or(command.tool, String::is_empty) {
            "the name of the command is empty"
        } else if command.tool && command.terminal.is_some() {
            "a built-in tool cannot have a terminal"
        } else {
            return Ok(());
        },
    ))
}

fn directory(data_dir: &Path, id: &ProcessId) -> PathBuf {
    data_dir.join("worker/sessions").join(id.as_str())
}

/// Returns a path to `name` that is short enough for a socket address. It is valid while
/// `directory` is open, also in child processes.
fn short_path(directory: &File, name: &str) -> PathBuf {
    let (pid, fd) = (std::process::id(), directory.as_raw_fd());
    format!("/proc/{pid}/fd/{fd}/{name}").into()
}
