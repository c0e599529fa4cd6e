//! Adopts the processes of the previous supervisor of this data directory. A supervisor keeps a
//! record of each process on disk.

use std::time::{Duration, UNIX_EPOCH};

use super::{
    super::{
        cgroup::Cgroup,
        clock::Now,
        identity::Identity,
        logs::{FILE_LIMIT, Log, Stream},
        poll::Source,
        process::{MainProcess, Process},
        record::Record,
        spec::{ProcessId, Restart},
        status::{Phase, ProcessExit},
    },
    Table, deadline_after,
};

impl Table {
    /// Adopts each recorded process. If all records are readable, kills the cgroups that have none.
    pub(in super::super) fn adopt(&mut self, now: Now) -> std::io::Result<()> {
        let found = self.records.read_all()?;
        for path in &found.unreadable {
            tracing::error!(path = %path.display(), "record of a process cannot be read; ignoring the process");
        }
        for (id, record) in found.records {
            if let Err(error) = self.adopt_process(&id, record, now) {
                tracing::error!(%id, %error, "process of an earlier supervisor cannot be adopted");
            }
        }
        self.thaw_adopted();
        self.listeners.rebind_unrecovered();
        // The lease may have expired while no supervisor was running.
        self.check_lease(now);
        if found.unreadable.is_empty() {
            self.kill_unrecorded();
        }
        Ok(())
    }

    fn adopt_process(
        &mut self,
        id: &ProcessId,
        record: Record,
        now: Now,
    ) -> Result<(), Box<dyn std::error::Error>> {
        let mut process = self.restore(id, &record, now)?;
        let same_boot = record.boot_id == self.boot_id;
        if record.phase == Phase::Exited {
            process.phase = Phase::Exited;
            self.processes.insert(id.clone(), process);
            return Ok(());
        }
        if !same_boot {
            self.handle_exit_by_reboot(process, now);
            return Ok(());
        }
        process.cgroup = Cgroup::from_record(&record.cgroups);
        let identity = Identity {
            pid: record.pid,
            start_ticks: record.start_ticks,
            boot_id: record.boot_id,
        };
        let pidfd = identity.open(&self.boot_id);
        // The FIFOs of an exited process may contain unread output.
        if process.fifos.output(Stream::Out).exists() {
            self.open_fifos(&mut process)?;
        }
        let Some(pidfd) = pidfd else {
            self.handle_exit_while_down(process, record.phase, now);
            return Ok(());
        };
        self.listeners.recover(identity.pid, &pidfd);
        let exit_token = self.poll.watch(&pidfd, Source::Exit(id.clone()))?;
        process.main = Some(MainProcess {
            identity,
            pidfd,
            exec_result_pipe: None,
            exit_watch: Some(exit_token),
        });
        process.phase = Phase::Running;
        let grace = process.spec.stop_grace;
        self.processes.insert(id.clone(), process);
        // A retired process is one that a newer process has replaced.
        match (record.stopping, record.retired) {
            (true, true) => self.retire(id, now),
            (true, false) => self.request_stop(id, grace, now),
            (false, _) => {}
        }
        self.save(id);
        Ok(())
    }

    /// Restores a process from its record.
    fn restore(
        &self,
        id: &ProcessId,
        record: &Record,
        now: Now,
    ) -> Result<Process, Box<dyn std::error::Error>> {
        let spec = record.spec.clone().validate()?;
        let log = Log::open(&self.log_dir(id), FILE_LIMIT)?;
        let mut process = Process::new(spec, self.fifos(id), log);
        // The record of a frontend lacks its variables, so the hash cannot be recomputed.
        process.hash = record.spec_hash.clone();
        process.ready = record.ready;
        process.starts = record.starts;
        process.exit = record.exit.clone();
        process.adopted = true;
        process.stop_requested = record.stopping;
        process.retired = record.retired;
        process.started = record.started_at.map(|started| {
            let wall = UNIX_EPOCH + Duration::from_millis(started.0);
            let age = now.wall.duration_since(wall).unwrap_or_default();
            let mono = now.mono.checked_sub(age).unwrap_or(now.mono);
            Now { mono, wall, ..now }
        });
        if let Some(old) = record.replaces.clone() {
            process.replaces = Some((old, deadline_after(now, process.spec.ready_within)));
        }
        Ok(process)
    }

    /// Handles a process that exited while no supervisor was running, and kills its remaining
    /// descendants. A process that was already waiting for its restart (`BackingOff`) is restarted
    /// at once.
    fn handle_exit_while_down(&mut self, mut process: Process, phase: Phase, now: Now) {
        let id = process.spec.id.clone();
        if phase == Phase::BackingOff {
            process.phase = Phase::BackingOff;
            process.restart_at = Some(now.mono);
            self.processes.insert(id, process);
            return;
        }
        self.processes.insert(id.clone(), process);
        self.handle_main_exit(&id, None, now);
        self.kill_remaining_tree(&id, now);
    }

    /// Handles a process from before a reboot. Those with `Restart::Always` (the control process
    /// and the ingress) are forgotten, and the agent starts them again. Other processes are
    /// reported as exited, so that they are started again or replaced.
    fn handle_exit_by_reboot(&mut self, mut process: Process, now: Now) {
        let id = process.spec.id.clone();
        let restart = process.spec.restart;
        process.exit = Some(ProcessExit {
            at: now.time(),
            output: process.log.last_lines(),
            ..ProcessExit::default()
        });
        process.phase = Phase::Exited;
        process.ready = false;
        process.replaces = None;
        self.processes.insert(id.clone(), process);
        match restart {
            Restart::Always => self.drop_process(&id),
            Restart::Never => self.save(&id),
        }
    }

    /// Kills cgroups that have no record. Their supervisor died before it recorded them, and so
    /// before it confirmed their start to a client.
    fn kill_unrecorded(&self) {
        let Some(hierarchy) = &self.hierarchy else {
            return;
        };
        for name in hierarchy.existing() {
            let known = ProcessId::parse(&name).is_ok_and(|id| self.contains(&id));
            if !known {
                tracing::warn!(name, "cgroup without a record is killed");
                let cgroup = hierarchy.cgroup(&name);
                let killed = cgroup.kill().and_then(|()| cgroup.remove());
                if let Err(error) = killed {
                    // The next process with this id removes it.
                    tracing::debug!(name, %error, "cgroup is not empty yet");
                }
            }
        }
    }
}
