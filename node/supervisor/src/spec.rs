//! The description of a process to run.

use std::{collections::BTreeMap, fmt, path::PathBuf, time::Duration};

use fleet_model::port::Protocol;
pub(crate) use fleet_model::process::assignment::Limits;
use fleet_wire::{Wire, text_value, with};

/// The name of a managed process: `control`, `ingress-3`, `f-17`. It is used for files, directories
/// and cgroups, so it must match `[a-z0-9][a-z0-9.-]*` and have at most 64 bytes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProcessId(String);

text_value!(ProcessId, |id| id.0, |text| Self::parse(text).ok());

#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum SpecError {
    #[error(
        "process id {0:?} must be 1 to 64 of a-z, 0-9, '.' and '-', and begin with a letter or digit"
    )]
    Id(String),
    #[error("process {0} has no program to run")]
    NoProgram(ProcessId),
    #[error("an argument or variable of process {0} contains a NUL byte")]
    Nul(ProcessId),
    #[error("variable name {1:?} of process {0} is empty or contains '=' or a NUL byte")]
    VariableName(ProcessId, String),
    #[error("working directory {1:?} of process {0} is not absolute")]
    RelativeDirectory(ProcessId, PathBuf),
}

impl ProcessId {
    pub fn parse(id: &str) -> Result<Self, SpecError> {
        let alphanumeric = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit();
        let valid = id.bytes().next().is_some_and(alphanumeric)
            && id
                .bytes()
                .all(|b| alphanumeric(b) || b == b'.' || b == b'-')
            && id.len() <= 64;
        match valid {
            true => Ok(Self(id.to_owned())),
            false => Err(SpecError::Id(id.to_owned())),
        }
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for ProcessId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

/// Everything needed to run one process.
///
/// The supervisor recognises a repeated start request by the hash of this encoding, also across
/// versions. A new field must therefore add no bytes while it has its default value.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct ProcessSpec {
    #[wire(1)]
    pub id: ProcessId,
    /// The program and its arguments. A program without a slash is looked up in `PATH` of `env`.
    #[wire(2)]
    pub argv: Vec<String>,
    /// The complete environment. Nothing is inherited.
    #[wire(3)]
    pub env: BTreeMap<String, String>,
    #[wire(4)]
    pub cwd: PathBuf,
    /// `None` keeps the user of the supervisor.
    #[wire(5)]
    pub user: Option<User>,
    #[wire(6, with = with::or_default)]
    pub limits: Limits,
    #[wire(7)]
    pub restart: Restart,
    /// The names of sockets from [`listen`](super::Client::listen). They are passed as descriptors
    /// 3, 4, … with `LISTEN_FDS` and `LISTEN_FDNAMES` in the environment.
    #[wire(8)]
    pub listeners: Vec<String>,
    #[wire(9, with = with::or_default)]
    pub sandbox: Sandbox,
    /// If set, the process writes `READY=1\n` to the descriptor in `NOTIFY_FD` when it is ready.
    /// Otherwise it is ready after its exec.
    #[wire(10)]
    pub notify: bool,
    /// The time between SIGTERM and SIGKILL when the process is replaced or the node shuts down.
    #[wire(11)]
    pub stop_grace: Duration,
    /// If set, a replaced process gets SIGUSR1 instead of SIGTERM, and SIGKILL after this time.
    #[wire(81, with = with::zero_is_none)]
    pub retire_grace: Option<Duration>,
    /// How long the process may take to become ready when it replaces another one.
    #[wire(12)]
    pub ready_within: Duration,
    /// The process must never run twice in the cluster. It is stopped when the time that was last
    /// passed to [`renew_lease`](super::Client::renew_lease) is reached.
    #[wire(80)]
    pub singleton: bool,
    /// Ignored unless [`Capabilities::port_redirect`](super::Capabilities::port_redirect) is set.
    #[wire(82)]
    pub port_redirects: Vec<PortRedirect>,
    #[wire(2150)]
    pub claims: Vec<Claim>,
    #[wire(2151)]
    pub tmpfs: Vec<Tmpfs>,
}

impl ProcessSpec {
    /// Returns a process without limits, sandbox or restart, with an empty environment, in `/`.
    #[must_use]
    pub fn new(id: ProcessId, argv: Vec<String>) -> Self {
        Self {
            id,
            argv,
            env: BTreeMap::new(),
            cwd: PathBuf::from("/"),
            user: None,
            limits: Limits::default(),
            restart: Restart::Never,
            listeners: Vec::new(),
            sandbox: Sandbox::default(),
            notify: false,
            stop_grace: Duration::from_secs(30),
            retire_grace: None,
            ready_within: Duration::from_secs(60),
            singleton: false,
            port_redirects: Vec::new(),
            claims: Vec::new(),
            tmpfs: Vec::new(),
        }
    }

    /// Checks everything that does not depend on the machine.
    pub(crate) fn validate(self) -> Result<Self, SpecError> {
        let has_nul = self.argv.iter().any(|text| text.contains('\0'))
            || self.env.values().any(|text| text.contains('\0'))
            || self.cwd.as_os_str().as_encoded_bytes().contains(&0);
        let is_invalid = |name: &&String| name.is_empty() || name.contains(['=', '\0']);
        if self.argv.first().is_none_or(String::is_empty) {
            Err(SpecError::NoProgram(self.id))
        } else if has_nul {
            Err(SpecError::Nul(self.id))
        } else if let Some(name) = self.env.keys().find(is_invalid) {
            Err(SpecError::VariableName(self.id, name.clone()))
        } else if !self.cwd.is_absolute() {
            Err(SpecError::RelativeDirectory(self.id, self.cwd))
        } else {
            Ok(self)
        }
    }
}

/// A bind of port `from` binds port `to` instead, unless the process has bound `to` itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub struct PortRedirect {
    /// For TCP, this port is added to [`Landlock::bind_tcp`] if the redirect is in effect.
    #[wire(1)]
    pub from: u16,
    #[wire(2)]
    pub to: u16,
    #[wire(2200)]
    pub protocol: Protocol,
}

/// Something that a process uses until it and all its descendants have exited, such as a volume or
/// a GPU.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Claim {
    /// The name appears in error messages, for example `volume 7`.
    #[wire(1)]
    pub name: String,
    /// If set, the process does not start while another has the same exclusive claim.
    #[wire(2)]
    pub exclusive: bool,
}

/// A file system in memory. It is mounted before the first process that lists it starts, and
/// unmounted when the last one is removed with [`forget`](super::Client::forget).
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Tmpfs {
    /// An existing directory.
    #[wire(1)]
    pub path: PathBuf,
    /// `None` is half of the machine's memory.
    #[wire(2, with = with::zero_is_none)]
    pub size_bytes: Option<u64>,
}

/// The user and group of a process. Supplementary groups are always cleared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire, serde::Serialize, serde::Deserialize)]
pub struct User {
    #[wire(1)]
    pub uid: u32,
    #[wire(2)]
    pub gid: u32,
}

/// What happens when a process exits without a stop request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Wire)]
pub enum Restart {
    /// The process is not restarted. This is for frontends, which the control plane replaces.
    #[default]
    #[wire(0)]
    Never,
    /// The process is restarted with exponential backoff. This is for the control process and the
    /// ingress.
    #[wire(1)]
    Always,
}

/// The restrictions that are applied before the exec.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire, serde::Serialize, serde::Deserialize)]
pub struct Sandbox {
    #[wire(1)]
    pub no_new_privs: bool,
    /// Applies the deny-list in `sandbox/seccomp.rs`. Implies `no_new_privs`.
    #[wire(2)]
    pub seccomp: bool,
    /// Implies `no_new_privs`. Skipped on kernels without Landlock, which
    /// [`Capabilities`](super::Capabilities) reports.
    #[wire(3)]
    pub landlock: Option<Landlock>,
}

/// The paths and ports that a process may use. Paths that do not exist are skipped.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire, serde::Serialize, serde::Deserialize)]
pub struct Landlock {
    #[wire(1)]
    pub read: Vec<PathBuf>,
    /// Read and execute.
    #[wire(2)]
    pub execute: Vec<PathBuf>,
    /// Read, write, create and delete.
    #[wire(3)]
    pub write: Vec<PathBuf>,
    /// The only TCP ports that it may bind (Linux 6.7 and later).
    #[wire(4)]
    pub bind_tcp: Vec<u16>,
}
