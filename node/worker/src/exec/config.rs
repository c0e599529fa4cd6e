//! The input of a session process (`fleetd session`). Settings and variables are passed in its
//! environment, because the supervisor writes the rest of a process spec to disk.

use std::{
    env,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use fleet_proto::v1::TerminalSize;
use serde::{Deserialize, Serialize};

use super::SUBCOMMAND;
use fleet_supervisor::{ProcessId, ProcessSpec, Sandbox, User};

/// During an upgrade, the session process can be a newer version than the `fleetd` that requests
/// it. An incompatible change of [`Settings`] needs a new version in this name.
const SETTINGS_VARIABLE: &str = "FLEET_SESSION_V1";

/// The app's variables get this prefix, so that those such as `LD_PRELOAD` do not affect the
/// session process.
const APP_PREFIX: &str = "FLEET_SESSION_ENV_";

pub(super) struct Config {
    pub(super) data_dir: PathBuf,
    /// The id of the session process.
    pub(super) id: ProcessId,
    pub(super) kind: Kind,
    pub(super) terminal: Option<TerminalSize>,
    /// The command to run. Its id is that of the frontend or job.
    pub(super) command: ProcessSpec,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Kind {
    Exec {
        /// The command is built into `fleetd`, such as `sftp`.
        tool: bool,
        /// The directory of the `fleetd keep` process that runs the frontend's container.
        container: Option<PathBuf>,
        /// A [`fleet_proto::internal::Compressed`].
        #[serde(default)]
        compressed: i32,
    },
    Job {
        /// A client is about to attach to the job.
        attached: bool,
        /// The command is `fleetd keep`, which runs the job's container.
        keeper: bool,
    },
}

#[derive(Serialize, Deserialize)]
struct Settings {
    data_dir: PathBuf,
    kind: Kind,
    /// Rows and columns.
    terminal: Option<(u32, u32)>,
    /// The id of the frontend or job.
    frontend: String,
    cwd: PathBuf,
    user: Option<User>,
    sandbox: Sandbox,
    /// The limit on the number of processes.
    pids: Option<u32>,
}

impl Config {
    pub(super) fn new(
        data_dir: &Path,
        id: &ProcessId,
        kind: Kind,
        terminal: Option<TerminalSize>,
        command: &ProcessSpec,
    ) -> Self {
        Self {
            data_dir: data_dir.into(),
            id: id.clone(),
            kind,
            terminal,
            command: command.clone(),
        }
    }

    /// Returns the spec of the process `fleetd session ID PROGRAM [ARGUMENT]...`.
    pub(super) fn to_process(&self, fleetd: &Path) -> ProcessSpec {
        let command = self.command.clone();
        let settings = Settings {
            data_dir: self.data_dir.clone(),
            kind: self.kind.clone(),
            terminal: self.terminal.map(|size| (size.rows, size.columns)),
            frontend: command.id.to_string(),
            cwd: command.cwd,
            user: command.user,
            sandbox: command.sandbox,
            pids: command.limits.pids,
        };
        // Fails only for a path that is not UTF-8, which the supervisor does not support either.
        let settings = serde_json::to_string(&settings).unwrap_or_default();
        let argv = [&*fleetd.to_string_lossy(), SUBCOMMAND, self.id.as_str()].map(String::from);
        let mut process = ProcessSpec::new(self.id.clone(), [argv.into(), command.argv].concat());
        let app = command.env.into_iter();
        process.env = app
            .map(|(name, value)| (format!("{APP_PREFIX}{name}"), value))
            .chain([(SETTINGS_VARIABLE.into(), settings)])
            // The session process needs `PATH` to find the OCI runtime.
            .chain(env::var("PATH").map(|path| ("PATH".into(), path)))
            .collect();
        process
    }

    pub(super) fn of_this_process() -> anyhow::Result<Self> {
        let settings = env::var(SETTINGS_VARIABLE).context(
            "a session must be started by a compatible agent; restart fleetd after an upgrade",
        )?;
        let settings: Settings = serde_json::from_str(&settings)?;
        let mut args = env::args().skip(2);
        let id = ProcessId::parse(&args.next().unwrap_or_default())?;
        let mut command = ProcessSpec::new(ProcessId::parse(&settings.frontend)?, args.collect());
        command.env = env::vars()
            .filter_map(|(name, value)| Some((name.strip_prefix(APP_PREFIX)?.to_owned(), value)))
            .collect();
        command.cwd = settings.cwd;
        command.user = settings.user;
        command.sandbox = settings.sandbox;
        command.limits.pids = settings.pids;
        Ok(Self {
            data_dir: settings.data_dir,
            id,
            kind: settings.kind,
            terminal: settings
                .terminal
                .map(|(rows, columns)| TerminalSize { rows, columns }),
            command,
        })
    }
}
