//! Starts processes. Repeating a start request does not start a second copy.

use std::time::Duration;

use super::{
    super::{
        clock::Now,
        logs,
        process::{Caller, Process, WaitCondition, Waiter},
        spawn::MAX_LISTENERS,
        spec::{ProcessId, ProcessSpec, Restart},
        status::{EventKind, Phase},
    },
    Refusal, Refused, Table, refuse,
    resources::start_error,
};

impl Table {
    pub(in super::super) fn start(&mut self, spec: ProcessSpec, caller: Caller, now: Now) {
        let id = spec.id.clone();
        if let Err(refused) = self.start_if_absent(spec, now) {
            return self.reply(caller, Err(refused));
        }
        self.reply_when(&id, caller, WaitCondition::Executed);
    }

    /// Starts a process. If one with the same id exists, does nothing if the specs are equal and
    /// refuses if they differ, except that an exited process with `Restart::Always` is started
    /// again.
    pub(super) fn start_if_absent(&mut self, spec: ProcessSpec, now: Now) -> Result<(), Refused> {
        if self.shutting_down.is_some() {
            return Err(refuse(
                Refusal::ShuttingDown,
                "the supervisor is shutting down",
            ));
        }
        let id = spec.id.clone();
        let (fifos, logs_dir) = (self.fifos(&id), self.log_dir(&id));
        let open = |spec| {
            let log = logs::Log::open(&logs_dir, logs::FILE_LIMIT);
            let log = log.map_err(|error| start_error(&id, "open the log of", &error))?;
            Ok(Process::new(spec, fifos, log))
        };
        if let Some(existing) = self.processes.get(&id) {
            let process = open(spec)?;
            let same = existing.hash == process.hash;
            match (existing.phase, existing.spec.restart) {
                // A stopped control or ingress process can be started again.
                (Phase::Exited, Restart::Always) => {
                    let starts = existing.starts;
                    self.drop_process(&id);
                    return self.insert(Process { starts, ..process }, now);
                }
                _ if same => return Ok(()),
                (Phase::Exited, Restart::Never) => {
                    let text = format!("process {id} has exited and had a different spec");
                    return Err(refuse(Refusal::Conflict, text));
                }
                _ => {
                    let text = format!("process {id} is already running with a different spec");
                    return Err(refuse(Refusal::Conflict, text));
                }
            }
        }
        self.insert(open(spec)?, now)
    }

    fn insert(&mut self, process: Process, now: Now) -> Result<(), Refused> {
        let id = process.spec.id.clone();
        // A singleton may run only during a lease that the agent renews.
        self.require_valid_lease(&process.spec, now)?;
        self.check_claims(&process.spec)?;
        self.check_descriptors(&process.spec)?;
        if process.spec.listeners.len() > MAX_LISTENERS {
            return Err(refuse(
                Refusal::Invalid,
                format!("process {id} requests more than {MAX_LISTENERS} listeners"),
            ));
        }
        if let Some(name) = process
            .spec
            .listeners
            .iter()
            .find(|name| self.listeners.get(name).is_none())
        {
            return Err(refuse(
                Refusal::NotFound,
                format!("listener {name:?} does not exist"),
            ));
        }
        self.processes.insert(id.clone(), process);
        self.launch(&id, now).map_err(|error| {
            self.drop_process(&id);
            start_error(&id, "start", &error)
        })
    }

    /// Replies now if the process has reached `until`, and otherwise when it does.
    pub(super) fn reply_when(&mut self, id: &ProcessId, caller: Caller, until: WaitCondition) {
        let Some(process) = self.processes.get_mut(id) else {
            return;
        };
        let is_reached = match until {
            WaitCondition::Executed => process.phase != Phase::Starting,
            WaitCondition::Ready => process.ready && process.replaces.is_none(),
            WaitCondition::Exited => process.phase == Phase::Exited,
        };
        if is_reached {
            let info = process.info();
            self.reply(caller, Ok(&info));
        } else {
            process.waiters.push(Waiter { caller, until });
        }
    }

    pub(super) fn handle_exec_success(&mut self, id: &ProcessId, now: Now) {
        let Some(process) = self.processes.get_mut(id) else {
            return;
        };
        if process.phase == Phase::Starting {
            process.phase = Phase::Running;
        }
        self.save(id);
        self.emit_event(id, EventKind::Started, Duration::ZERO);
        self.reply_waiters(id, WaitCondition::Executed, Ok(()));
        if self
            .processes
            .get(id)
            .is_some_and(|process| !process.spec.notify)
        {
            self.mark_ready(id, now);
        }
    }

    pub(super) fn mark_ready(&mut self, id: &ProcessId, now: Now) {
        let Some(process) = self.processes.get_mut(id).filter(|process| !process.ready) else {
            return;
        };
        process.ready = true;
        self.complete_replacement(id, now);
        let process = self.processes.get(id);
        // Close the listening sockets that were replaced before this process started. A process
        // that is being stopped will not serve, so its predecessor must keep those sockets.
        let serving_process =
            process.filter(|process| !process.spec.listeners.is_empty() && !process.stop_requested);
        if let Some(started) = serving_process.and_then(|process| process.started) {
            self.listeners.close_replaced(started.mono);
        }
        self.save(id);
        self.emit_event(id, EventKind::Ready, Duration::ZERO);
        self.reply_waiters(id, WaitCondition::Ready, Ok(()));
    }
}
