//! The table of the processes that the supervisor manages, and their state transitions.
//!
//! The phases are Starting, Running, Stopping (optional), Clearing (the main process has exited and
//! its descendants are being killed), and then either Exited or BackingOff followed by Starting.
//! Each submodule handles one cause of change. No method blocks: replies go to the outbox,
//! immediately or later.

mod adopt;
mod claims;
mod exit;
mod freeze;
mod launch;
mod lease;
mod output;
mod replace;
mod resources;
mod start;
mod stop;
mod thrashing;

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use super::{
    capabilities::Capabilities,
    cgroup::{Detector, Hierarchy, UsageSample},
    clock::Now,
    disk::ignore_absent,
    fifos::Fifos,
    lease::Lease,
    listeners::Listeners,
    logs,
    poll::{Poll, Source},
    process::{Caller, Process, WaitCondition},
    protocol::{Refusal, Refused, Response, refuse},
    record::Records,
    spec::Restart,
    spec::{ProcessId, Tmpfs},
    status::Memory,
    status::{EventKind, Phase, ProcessEvent, ProcessInfo, Usage},
    tmpfs, tree,
};
use fleet_model::process::rank::Priority;

/// A reply to one caller, or an event for all subscribers.
pub(super) enum OutgoingMessage {
    Reply(Caller, Response),
    Event(ProcessEvent),
}

pub(super) struct Table {
    pub(super) poll: Poll,
    pub(super) listeners: Listeners,
    pub(super) capabilities: Capabilities,
    pub(super) outbox: Vec<OutgoingMessage>,
    processes: BTreeMap<ProcessId, Process>,
    /// The files from which a restarted supervisor takes over the running processes.
    records: Records,
    logs: logs::Sender,
    /// Reused for reading output, which avoids page faults.
    buffer: Vec<u8>,
    data_dir: PathBuf,
    /// `None` if the machine has no usable cgroups.
    hierarchy: Option<Hierarchy>,
    /// The name of this node in cgroup paths and in the environment variable by which descendants
    /// are found without cgroups.
    node: String,
    boot_id: String,
    /// The time until which singletons may run on this node.
    lease: Lease,
    /// Set while processes are paused so that their files can be copied.
    freeze: Option<freeze::Freeze>,
    thrashing: Detector,
    next_memory_check: Instant,
    /// Set during shutdown, with the callers that wait for its completion.
    shutting_down: Option<Vec<Caller>>,
}

impl Table {
    pub(super) fn new(
        mut poll: Poll,
        data_dir: &Path,
        hierarchy: Option<Hierarchy>,
        node: String,
        capabilities: Capabilities,
    ) -> io::Result<Self> {
        let boot_id = super::identity::boot_id()?;
        let lease = Lease::open(data_dir.join("run/tenure"), &boot_id)?;
        poll.watch(lease.timer(), Source::Lease)?;
        Ok(Self {
            logs: logs::Sender::new(data_dir.join("logs"), &mut poll)?,
            poll,
            listeners: Listeners::open(data_dir.join("run/listeners")),
            capabilities,
            outbox: Vec::new(),
            buffer: vec![0; output::LOG_STORE_READ_SIZE],
            processes: BTreeMap::new(),
            records: Records::open(data_dir.join("run/processes"))?,
            data_dir: data_dir.to_owned(),
            hierarchy,
            node,
            boot_id,
            lease,
            freeze: None,
            thrashing: Detector::default(),
            next_memory_check: Now::read().mono,
            shutting_down: None,
        })
    }

    pub(super) fn list(&self) -> Vec<ProcessInfo> {
        self.processes.values().map(Process::info).collect()
    }

    pub(super) fn contains(&self, id: &ProcessId) -> bool {
        self.processes.contains_key(id)
    }

    /// Returns the resource usage of the running processes among `ids`.
    pub(super) fn usage(&self, ids: &[ProcessId]) -> Vec<Usage> {
        let running = ids.iter().filter_map(|id| self.processes.get(id));
        let running = running.filter(|process| process.main.is_some());
        let (with_cgroup, without_cgroup): (Vec<_>, Vec<_>) =
            running.partition(|p| p.cgroup.is_some());
        let mark_and_pid = |process: &&Process| {
            let mark = tree::mark(&self.node, &process.spec.id);
            (mark, process.pid())
        };
        let trees: Vec<_> = without_cgroup.iter().map(mark_and_pid).collect();
        let with_cgroup = with_cgroup.into_iter().filter_map(|process| {
            let cgroup = process.cgroup.as_ref()?;
            Some(usage(process, cgroup.read_usage()))
        });
        let without_cgroup = without_cgroup.into_iter().zip(tree::sample_usage(&trees));
        let without_cgroup = without_cgroup.map(|(process, sample)| usage(process, sample));
        with_cgroup.chain(without_cgroup).collect()
    }

    /// Returns the memory of the node and of the running processes among `ids`.
    pub(super) fn memory(&self, ids: &[ProcessId]) -> Option<Memory> {
        let bytes = |it: &Process| Some(it.cgroup.as_ref()?.read_usage().anonymous_bytes);
        let own = self
            .processes
            .values()
            .filter(|it| it.spec.restart == Restart::Always);
        let (processes, mut oom_kills): (_, Vec<_>) = ids
            .iter()
            .filter_map(|id| {
                let process = self.processes.get(id)?;
                let sample = process.cgroup.as_ref()?.read_usage();
                let kills = sample.oom_kills + process.thrashing_kills;
                Some(((id.clone(), sample.anonymous_bytes), (id.clone(), kills)))
            })
            .unzip();
        oom_kills.retain(|(_, kills)| *kills > 0);
        Some(Memory {
            limit_bytes: self.hierarchy.as_ref()?.memory_limit()?,
            own_bytes: own.filter_map(bytes).sum(),
            processes,
            oom_kills,
        })
    }

    pub(super) fn set_priority(&mut self, id: &ProcessId, priority: Priority) {
        if let Some(process) = self
            .processes
            .get_mut(id)
            .filter(|it| it.spec.limits.priority() != priority)
        {
            process.spec.limits = process.spec.limits.with_priority(priority);
            process
                .cgroup
                .iter()
                .for_each(|it| it.set_priority(priority));
            self.save(id);
        }
    }

    /// Closes a listening socket, unless a process would need it for a restart.
    pub(super) fn close_listener(&mut self, name: &str) -> Result<(), Refused> {
        let needs_listener = |process: &&Process| {
            let active = process.phase != Phase::Exited && !process.stop_requested;
            active && process.spec.listeners.iter().any(|one| one == name)
        };
        if let Some(process) = self.processes.values().find(needs_listener) {
            let text = format!("process {} needs {name}", process.spec.id);
            return Err(refuse(Refusal::Conflict, text));
        }
        let saved = self.listeners.close(name);
        saved.map_err(|error| refuse(Refusal::Internal, error.to_string()))
    }

    /// Removes an exited process. Succeeds for an unknown id.
    pub(super) fn forget(&mut self, id: &ProcessId, keep_logs: bool) -> Result<(), Refused> {
        if self
            .processes
            .get(id)
            .is_some_and(|process| process.phase != Phase::Exited)
        {
            return Err(refuse(
                Refusal::Conflict,
                format!("process {id} is still running"),
            ));
        }
        self.drop_process(id);
        if keep_logs {
            return Ok(());
        }
        let logs = self.log_dir(id);
        ignore_absent(std::fs::remove_dir_all(&logs)).map_err(|error| {
            let text = format!("{} cannot be removed: {error}", logs.display());
            refuse(Refusal::Internal, text)
        })
    }

    /// Returns the next deadline for [`tick`](Self::tick).
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let processes = self.processes.values().filter_map(Process::next_deadline);
        let freeze = self.freeze.as_ref().map(|freeze| freeze.until);
        processes
            .chain(self.logs.next_deadline())
            .chain(freeze)
            .chain([self.next_memory_check])
            .min()
    }

    /// Handles all deadlines that have passed.
    pub(super) fn tick(&mut self, now: Now) {
        if self.freeze.as_ref().is_some_and(|it| it.until <= now.mono) {
            self.end_freeze();
        }
        let is_due = |process: &Process| process.next_deadline().is_some_and(|at| at <= now.mono);
        for id in self.ids_where(is_due) {
            self.tick_paused(&id, now);
            self.tick_kill(&id, now);
            self.tick_replacement(&id, now);
            self.tick_clearing(&id, now);
            self.tick_restart(&id, now);
            self.tick_output(&id, now);
        }
        self.tick_thrashing(now);
        self.logs.tick(&mut self.poll, now);
    }

    /// Returns whether a shutdown has completed. If so, closes the logs, queues the replies to its
    /// callers, and removes the tmpfs mounts and cgroups.
    pub(super) fn is_shut_down(&mut self) -> bool {
        let done = self.shutting_down.is_some()
            && self
                .processes
                .values()
                .all(|process| process.phase == Phase::Exited);
        if done {
            if let Err(error) = self.logs.close(Now::read()) {
                tracing::warn!(%error, "the last log lines may not be stored");
            }
            for caller in self.shutting_down.take().into_iter().flatten() {
                self.outbox
                    .push(OutgoingMessage::Reply(caller, Response::Done));
            }
            let mounts = self.processes.values().flat_map(|it| &it.spec.tmpfs);
            mounts.for_each(tmpfs::unmount);
            if let Some(hierarchy) = &self.hierarchy {
                hierarchy.remove();
            }
        }
        done
    }

    /// Returns a copy of the ids, so that the caller can change the table while it iterates.
    fn ids_where(&self, is_wanted: impl Fn(&Process) -> bool) -> Vec<ProcessId> {
        let wanted = self.processes.values().filter(|process| is_wanted(process));
        wanted.map(|process| process.spec.id.clone()).collect()
    }

    fn reply(&mut self, caller: Caller, result: Result<&ProcessInfo, Refused>) {
        let result = match result {
            Ok(info) => Response::Process(info.clone()),
            Err(refused) => Response::Refused(refused),
        };
        self.outbox.push(OutgoingMessage::Reply(caller, result));
    }

    /// Replies to all callers that wait for `until`.
    fn reply_waiters(&mut self, id: &ProcessId, until: WaitCondition, result: Result<(), Refused>) {
        let Some(process) = self.processes.get_mut(id) else {
            return;
        };
        let (callers, info) = (process.take_waiters(until), process.info());
        for caller in callers {
            self.reply(caller, result.clone().map(|()| &info));
        }
    }

    fn emit_event(&mut self, id: &ProcessId, kind: EventKind, restart_in: Duration) {
        if let Some(process) = self.processes.get(id) {
            let process = process.info();
            self.outbox.push(OutgoingMessage::Event(ProcessEvent {
                kind,
                process,
                restart_in,
            }));
        }
    }

    /// Writes the record of a process. A failure is not fatal: it only prevents the next supervisor
    /// from taking the process over.
    fn save(&self, id: &ProcessId) {
        if let Some(process) = self.processes.get(id)
            && let Err(error) = self.records.write(id, &process.record(&self.boot_id))
        {
            tracing::error!(%id, %error, "record of a process cannot be written");
        }
    }

    /// Removes a process that is not running, but keeps its logs.
    fn drop_process(&mut self, id: &ProcessId) {
        self.cancel_replacement(id);
        if let Some(mut process) = self.processes.remove(id) {
            self.close_fifos(&mut process);
            process.fifos.remove();
            let is_unused =
                |it: &Tmpfs| self.processes.values().all(|p| !p.spec.tmpfs.contains(it));
            let mounts = process.spec.tmpfs.iter();
            mounts.filter(|it| is_unused(it)).for_each(tmpfs::unmount);
        }
        if let Err(error) = self.records.remove(id) {
            tracing::error!(%id, %error, "record of a process cannot be removed");
        }
    }

    fn fifos(&self, id: &ProcessId) -> Fifos {
        Fifos::new(&self.data_dir.join("run/fifos"), id)
    }

    fn log_dir(&self, id: &ProcessId) -> PathBuf {
        self.data_dir.join("logs").join(id.as_str())
    }
}

pub(super) fn not_found(id: &ProcessId) -> Refused {
    refuse(Refusal::NotFound, format!("process {id} does not exist"))
}

/// Caps the wait for a stop or for readiness, so that time arithmetic cannot overflow.
const MAX_GRACE: Duration = Duration::from_secs(24 * 3600);

fn deadline_after(now: Now, pause: Duration) -> Instant {
    now.mono + pause.min(MAX_GRACE)
}

fn usage(process: &Process, sample: UsageSample) -> Usage {
    let UsageSample {
        cpu_usec,
        memory_bytes,
        pids,
        oom_kills,
        ..
    } = sample;
    Usage {
        id: process.spec.id.clone(),
        cpu_usec,
        memory_bytes,
        pids,
        oom_kills,
    }
}
