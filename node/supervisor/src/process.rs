//! The state and the resources of one managed process. Its tree is the main process with all
//! descendants.

use std::{
    os::fd::OwnedFd,
    process::ExitStatus,
    time::{Duration, Instant},
};

use fleet_logs::TokenBucket;
use fleet_wire::Wire as _;
use sha2::{Digest as _, Sha256};

use super::{
    backoff::Backoff,
    cgroup::{Cgroup, OomCause},
    clock::Now,
    fifos::Fifos,
    identity::Identity,
    launchers::PausedLaunchers,
    logs::Log,
    poll::Token,
    protocol::Refused,
    record::{self, Record},
    spec::{ProcessId, ProcessSpec, Restart},
    status::{Phase, ProcessExit, ProcessInfo},
};

/// The first delay before checking again whether a killed tree is gone. It doubles up to
/// [`MAX_RECHECK`]. SIGCHLD triggers most checks. The timer covers processes that are not the
/// supervisor's children, and cgroups that stay busy briefly after their last process is reaped.
const FIRST_RECHECK: Duration = Duration::from_millis(2);
const MAX_RECHECK: Duration = Duration::from_millis(200);

/// Above this rate, the supervisor pauses between reads of a process's output. The output then
/// arrives in large chunks, so that one process cannot keep the supervisor busy.
pub(super) const READS_PER_SECOND: u32 = 50;
const READ_BURST: u32 = 32;

pub(super) struct Process {
    pub(super) spec: ProcessSpec,
    /// The SHA-256 of the encoded spec.
    pub(super) hash: Vec<u8>,
    pub(super) phase: Phase,
    pub(super) ready: bool,
    pub(super) starts: u32,
    pub(super) started: Option<Now>,
    pub(super) exit: Option<ProcessExit>,
    /// An earlier supervisor started the process.
    pub(super) adopted: bool,
    /// A stop was requested, so the process must not be restarted.
    pub(super) stop_requested: bool,
    /// The process is stopping because it was replaced.
    pub(super) retired: bool,
    /// The process is stopping because the node's lease expired.
    pub(super) lease_expired: bool,
    pub(super) main: Option<MainProcess>,
    pub(super) cgroup: Option<Cgroup>,
    pub(super) fifos: Fifos,
    pub(super) log: Log,
    /// The read ends of standard output and standard error.
    pub(super) outputs: [Option<(OwnedFd, Token)>; 2],
    pub(super) read_budget: TokenBucket,
    /// Reading output is paused until this time.
    pub(super) reads_paused_until: Option<Instant>,
    /// The FIFO to which the process writes `READY=1` when it is ready.
    pub(super) notify: Option<(OwnedFd, Token)>,
    /// The bytes read from the notify FIFO. A line may arrive in pieces.
    pub(super) notify_input: Vec<u8>,
    /// The status of the main process, if it is known, while the rest of the tree is being killed.
    pub(super) main_exit_status: Option<ExitStatus>,
    /// The pidfd of an adopted main process that has exited, and the deadline for reading its exit
    /// status. The status becomes readable only when the process's parent reaps it.
    pub(super) unread_status: Option<(OwnedFd, Instant)>,
    /// Set if the OOM killer has killed a process of the tree.
    pub(super) oom_cause: Option<OomCause>,
    /// The members that the supervisor has killed in its place.
    pub(super) thrashing_kills: u64,
    /// Why the latest exec failed.
    pub(super) exec_failure: Option<Refused>,
    /// When to send SIGKILL.
    pub(super) kill_at: Option<Instant>,
    /// Set while the main process waits for the programs that got the stop signal in its place.
    pub(super) paused: Option<PausedLaunchers>,
    /// When to check again whether those programs, or the killed tree, are gone, and the current
    /// backoff delay.
    pub(super) recheck: Option<(Instant, Duration)>,
    pub(super) restart_at: Option<Instant>,
    pub(super) backoff: Backoff,
    /// The old process that this one replaces, and the deadline for this one to become ready.
    pub(super) replaces: Option<(ProcessId, Instant)>,
    pub(super) waiters: Vec<Waiter>,
}

/// The main process of a tree.
pub(super) struct MainProcess {
    pub(super) identity: Identity,
    pub(super) pidfd: OwnedFd,
    /// The pipe that reports the result of a pending exec.
    pub(super) exec_result_pipe: Option<(OwnedFd, Token)>,
    /// Watches for the exit of an adopted process.
    pub(super) exit_watch: Option<Token>,
}

/// A request to the supervisor whose reply is pending.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Waiter {
    pub(super) caller: Caller,
    pub(super) until: WaitCondition,
}

/// Identifies a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Caller {
    pub(super) connection: u64,
    pub(super) call: u64,
}

/// The state that the process must reach before the caller gets its reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WaitCondition {
    /// The result of its exec is known.
    Executed,
    Ready,
    Exited,
}

impl Process {
    pub(super) fn new(spec: ProcessSpec, fifos: Fifos, log: Log) -> Self {
        Self {
            hash: Sha256::digest(spec.encode()).to_vec(),
            spec,
            phase: Phase::Starting,
            ready: false,
            starts: 0,
            started: None,
            exit: None,
            adopted: false,
            stop_requested: false,
            retired: false,
            lease_expired: false,
            main: None,
            cgroup: None,
            fifos,
            log,
            outputs: [None, None],
            read_budget: TokenBucket::new(READS_PER_SECOND, READ_BURST),
            reads_paused_until: None,
            notify: None,
            notify_input: Vec::new(),
            main_exit_status: None,
            unread_status: None,
            oom_cause: None,
            thrashing_kills: 0,
            exec_failure: None,
            kill_at: None,
            paused: None,
            recheck: None,
            restart_at: None,
            backoff: Backoff::default(),
            replaces: None,
            waiters: Vec::new(),
        }
    }

    pub(super) fn pid(&self) -> Option<u32> {
        self.main.as_ref().map(|main| main.identity.pid)
    }

    /// Returns whether the process would be restarted if it exited now.
    pub(super) fn should_restart(&self) -> bool {
        self.spec.restart == Restart::Always && !self.stop_requested && self.replaces.is_none()
    }

    /// Returns whether the process was replaced and its spec has a `retire_grace`: a grace period
    /// that applies only to replacement, and that begins with SIGUSR1 instead of SIGTERM.
    pub(super) fn has_retire_grace(&self) -> bool {
        self.retired && self.spec.retire_grace.is_some()
    }

    /// Returns the earliest of the deadlines of the process, not counting that of `unread_status`.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let replacement = self.replaces.as_ref().map(|(_, deadline)| *deadline);
        let recheck = self.recheck.map(|(at, _)| at);
        [
            self.kill_at,
            recheck,
            self.restart_at,
            self.reads_paused_until,
            replacement,
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Schedules the next check of the tree, with exponential backoff.
    pub(super) fn schedule_recheck(&mut self, now: Now) {
        let pause = self
            .recheck
            .map_or(FIRST_RECHECK, |(_, pause)| (pause * 2).min(MAX_RECHECK));
        self.recheck = Some((now.mono + pause, pause));
    }

    pub(super) fn info(&self) -> ProcessInfo {
        ProcessInfo {
            id: self.spec.id.clone(),
            phase: self.phase,
            ready: self.ready,
            pid: self.pid(),
            starts: self.starts,
            started_at: self.started.map(Now::time),
            exit: self.exit.clone(),
            spec_hash: self.hash.clone(),
            user: self.spec.user,
            adopted: self.adopted,
            claims: self.spec.claims.clone(),
        }
    }

    /// Returns the record from which the next supervisor adopts the process. Variables contain
    /// secrets, so they are included only if the next supervisor needs them for a restart.
    pub(super) fn record(&self, boot_id: &str) -> Record {
        let mut spec = self.spec.clone();
        if self.spec.restart == Restart::Never {
            spec.env.clear();
        }
        let identity = self.main.as_ref().map(|main| &main.identity);
        Record {
            version: record::VERSION,
            spec,
            spec_hash: self.hash.clone(),
            boot_id: boot_id.to_owned(),
            pid: identity.map_or(0, |identity| identity.pid),
            start_ticks: identity.map_or(0, |identity| identity.start_ticks),
            cgroups: self
                .cgroup
                .as_ref()
                .map_or_else(Vec::new, Cgroup::to_record),
            phase: self.phase,
            ready: self.ready,
            starts: self.starts,
            started_at: self.started.map(Now::time),
            exit: self.exit.clone(),
            replaces: self.replaces.as_ref().map(|(old, _)| old.clone()),
            stopping: self.stop_requested,
            retired: self.retired,
        }
    }

    /// Removes and returns the callers that wait for `until`.
    pub(super) fn take_waiters(&mut self, until: WaitCondition) -> Vec<Caller> {
        let done = self.waiters.extract_if(.., |waiter| waiter.until == until);
        done.map(|waiter| waiter.caller).collect()
    }
}
