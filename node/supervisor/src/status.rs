//! What the supervisor reports about a process. The tree of a process is its main process and all
//! descendants.

use std::{fmt, time::Duration};

use fleet_model::{Cause, Time, cluster::node::SINGLETONS_STOP_AFTER, process::frontend::Exit};
use fleet_wire::{Wire, with};

use super::spec::{Claim, ProcessId, User};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub enum Phase {
    /// The child has been created with clone(2); the result of its exec is not known yet.
    #[wire(1)]
    Starting,
    #[wire(2)]
    Running,
    /// It has been signalled to stop.
    #[wire(3)]
    Stopping,
    /// The main process has exited, and the rest of its tree is being killed.
    #[wire(4)]
    Clearing,
    /// It has exited and will be restarted.
    #[wire(5)]
    BackingOff,
    /// Its whole tree is gone, and it will not be restarted.
    #[wire(6)]
    Exited,
}

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct ProcessInfo {
    #[wire(1)]
    pub id: ProcessId,
    #[wire(2)]
    pub phase: Phase,
    /// It has reported `READY=1`. If its spec does not set `notify`, a successful exec is enough.
    #[wire(3)]
    pub ready: bool,
    /// The main process, while it exists.
    #[wire(4, with = with::zero_is_none)]
    pub pid: Option<u32>,
    /// The number of starts under this id.
    #[wire(5)]
    pub starts: u32,
    /// The time of the latest start.
    #[wire(6, with = with::zero_is_none)]
    pub started_at: Option<Time>,
    /// The latest exit. It is kept across restarts.
    #[wire(7)]
    pub exit: Option<ProcessExit>,
    /// The SHA-256 of the encoded spec.
    #[wire(8)]
    pub spec_hash: Vec<u8>,
    #[wire(9)]
    pub user: Option<User>,
    /// An earlier supervisor started it, so kernels before 6.15 do not report its exit status.
    #[wire(10)]
    pub adopted: bool,
    /// The named things, such as volumes and GPUs, that the process uses until its whole tree is
    /// gone.
    #[wire(2150)]
    pub claims: Vec<Claim>,
}

impl ProcessInfo {
    /// Returns whether the process exists or will be restarted.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        self.phase != Phase::Exited
    }

    /// Returns whether the process is alive and has a claim with this name.
    #[must_use]
    pub fn uses(&self, name: &str) -> bool {
        self.is_alive() && self.claims.iter().any(|claim| claim.name == name)
    }
}

/// An [`Exit`] with the facts that only its node needs. It is a separate message because its field
/// numbers differ from those of `Exit`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct ProcessExit {
    #[wire(1)]
    pub code: Option<i32>,
    #[wire(2)]
    pub signal: Option<i32>,
    /// The OOM killer killed a process of its tree.
    #[wire(3)]
    pub out_of_memory: bool,
    #[wire(4)]
    pub at: Time,
    /// The last 20 lines of stdout and stderr, oldest first.
    #[wire(5)]
    pub output: Vec<String>,
    /// The supervisor stopped the process because it must never run twice in the cluster, and the
    /// node's permission to run such processes was not renewed in time.
    #[wire(80)]
    pub lease_expired: bool,
    /// With `out_of_memory`: the node's memory was exhausted, not the limit of the process.
    #[wire(81)]
    pub node_out_of_memory: bool,
}

/// The wait status of a main process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExitStatus {
    Code(i32),
    Signal(i32),
    /// It exited while no supervisor was running, and the kernel did not keep the status.
    Unknown,
}

impl ProcessExit {
    #[must_use]
    pub fn status(&self) -> ExitStatus {
        let signal = self.signal.map_or(ExitStatus::Unknown, ExitStatus::Signal);
        self.code.map_or(signal, ExitStatus::Code)
    }

    /// Returns whether nothing is known about the cause, as after a power failure.
    #[must_use]
    pub fn is_unobserved(&self) -> bool {
        self.status() == ExitStatus::Unknown && !self.out_of_memory && !self.lease_expired
    }

    /// Describes the exit, unless the process succeeded.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        (self.code != Some(0) || self.out_of_memory).then(|| self.to_string())
    }
}

impl From<ProcessExit> for Exit {
    fn from(exit: ProcessExit) -> Self {
        Self {
            code: exit.code,
            signal: exit.signal,
            out_of_memory: exit.out_of_memory,
            output: exit.output,
        }
    }
}

impl ProcessExit {
    /// Like [`Exit::cause`], with the names of this platform's signals.
    #[must_use]
    pub fn cause(&self) -> Cause {
        if self.lease_expired {
            return format!("no control node confirmed this worker for {SINGLETONS_STOP_AFTER}")
                .into();
        }
        if self.node_out_of_memory {
            return Cause::from(
                "was killed because its node ran out of memory; limit a service that grows \
                 (scale.memory), or add memory",
            );
        }
        match self.signal.and_then(signal_name) {
            Some(name) if !self.out_of_memory => format!("was killed by {name}").into(),
            _ => Exit::from(self.clone()).cause(),
        }
    }
}

impl fmt::Display for ProcessExit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.cause().fmt(f)
    }
}

fn signal_name(signal: i32) -> Option<&'static str> {
    Some(match signal {
        libc::SIGHUP => "SIGHUP",
        libc::SIGINT => "SIGINT",
        libc::SIGQUIT => "SIGQUIT",
        libc::SIGILL => "SIGILL",
        libc::SIGTRAP => "SIGTRAP",
        libc::SIGABRT => "SIGABRT",
        libc::SIGBUS => "SIGBUS",
        libc::SIGFPE => "SIGFPE",
        libc::SIGKILL => "SIGKILL",
        libc::SIGSEGV => "SIGSEGV",
        libc::SIGPIPE => "SIGPIPE",
        libc::SIGTERM => "SIGTERM",
        libc::SIGSYS => "SIGSYS",
        _ => return None,
    })
}

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct ProcessEvent {
    #[wire(1)]
    pub kind: EventKind,
    /// The state after the event.
    #[wire(2)]
    pub process: ProcessInfo,
    /// The delay of [`EventKind::Restarting`], otherwise zero.
    #[wire(3)]
    pub restart_in: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub enum EventKind {
    /// The exec succeeded.
    #[wire(1)]
    Started,
    #[wire(2)]
    Ready,
    /// Its whole tree is gone.
    #[wire(3)]
    Exited,
    /// It exited and will be restarted.
    #[wire(4)]
    Restarting,
}

/// The resource usage of a process tree since its latest start.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Usage {
    #[wire(1)]
    pub id: ProcessId,
    /// A counter of CPU time.
    #[wire(2)]
    pub cpu_usec: u64,
    /// Excludes reclaimable file cache.
    #[wire(3)]
    pub memory_bytes: u64,
    /// The current number of processes. Threads count too if the pids cgroup controller is
    /// available.
    #[wire(4)]
    pub pids: u32,
    #[wire(5)]
    pub oom_kills: u64,
}

/// The memory of a node, without file cache.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Memory {
    /// The limit of all processes together.
    #[wire(1)]
    pub limit_bytes: u64,
    /// What fleet's own processes use of that.
    #[wire(2)]
    pub own_bytes: u64,
    #[wire(3)]
    pub processes: Vec<(ProcessId, u64)>,
    /// How many members of each have been killed for lack of memory, if any.
    #[wire(4)]
    pub oom_kills: Vec<(ProcessId, u64)>,
}
