//! Handles exits: reaps the main process, kills the rest of its tree, reports and restarts.
//!
//! As in a container, all descendants are killed when the main process exits. The exit is reported
//! only after the tree is gone, so that its port is free and none of its processes can still act.
//!
//! A `Process` stands for a whole tree. It is in `Phase::Clearing` from the exit of the main
//! process until the tree is gone.
//!
//! An adopted process was started by an earlier supervisor. It is not a child of this one, so its
//! exit status is read from a pidfd instead of with waitpid.

use std::{os::unix::process::ExitStatusExt as _, process::ExitStatus, time::Duration};

use rustix::process::{WaitOptions, wait};

use super::{
    super::{
        cgroup::OomCause,
        clock::Now,
        logs::Stream,
        process::{Process, WaitCondition},
        spec::ProcessId,
        status::{EventKind, Phase, ProcessExit},
        sys, tree,
    },
    Refusal, Table, refuse,
};

/// The time that the parent of an adopted process (usually init) has to reap it. The kernel reports
/// the status only afterwards, and some inits reap every two seconds.
const REAP_TIMEOUT: Duration = Duration::from_secs(5);

impl Table {
    /// Reaps all exited children: main processes, and orphans, which the supervisor inherits as a
    /// subreaper.
    pub(in super::super) fn reap(&mut self, now: Now) {
        while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
            let pid = pid.as_raw_pid().cast_unsigned();
            self.logs.child_exited(pid, now);
            let main = self
                .processes
                .values()
                .find(|process| process.pid() == Some(pid));
            if let Some(id) = main.map(|process| process.spec.id.clone()) {
                self.handle_main_exit(&id, Some(ExitStatus::from_raw(status.as_raw())), now);
            }
        }
        for id in self.ids_where(|process| process.phase == Phase::Clearing) {
            self.kill_remaining_tree(&id, now);
        }
    }

    /// Handles the exit of an adopted main process.
    pub(in super::super) fn handle_adopted_exit(&mut self, id: &ProcessId, now: Now) {
        let Some(main) = self
            .processes
            .get(id)
            .and_then(|process| process.main.as_ref())
        else {
            return;
        };
        let pidfd = main
            .pidfd
            .try_clone()
            .ok()
            .filter(|_| self.capabilities.exit_status_after_adoption);
        self.handle_main_exit(id, None, now);
        if let Some(process) = self.processes.get_mut(id) {
            process.unread_status = pidfd.map(|pidfd| (pidfd, now.mono + REAP_TIMEOUT));
        }
        self.kill_remaining_tree(id, now);
    }

    pub(super) fn handle_main_exit(
        &mut self,
        id: &ProcessId,
        status: Option<ExitStatus>,
        now: Now,
    ) {
        // Read the result of the exec first, because waitpid cannot distinguish a failed exec from
        // a program that exited immediately.
        self.handle_exec_result(id, now);
        let Some(process) = self.processes.get_mut(id) else {
            return;
        };
        if let Some(main) = process.main.take() {
            if let Some((pipe, token)) = &main.exec_result_pipe {
                self.poll.forget(pipe, *token);
            }
            if let Some(token) = main.exit_watch {
                self.poll.forget(&main.pidfd, token);
            }
        }
        process.phase = Phase::Clearing;
        process.main_exit_status = status;
        process.kill_at = None;
        process.paused = None;
        process.recheck = None;
    }

    pub(super) fn tick_clearing(&mut self, id: &ProcessId, now: Now) {
        let process = self.processes.get(id);
        let due = process
            .and_then(|process| process.recheck)
            .is_some_and(|(at, _)| at <= now.mono);
        if due {
            self.kill_remaining_tree(id, now);
        }
    }

    /// Kills the rest of a tree whose main process has exited, and records the exit once the tree
    /// is empty.
    pub(super) fn kill_remaining_tree(&mut self, id: &ProcessId, now: Now) {
        let Some(process) = self.processes.get_mut(id) else {
            return;
        };
        if process.phase != Phase::Clearing {
            return;
        }
        // Without a cgroup, the tree is found by an environment variable with this value.
        let mark = tree::mark(&self.node, id);
        let (alive, oom_cause) = match &process.cgroup {
            Some(cgroup) if cgroup.is_populated() => {
                if let Err(error) = cgroup.kill() {
                    tracing::error!(%id, %error, "cannot kill the remaining processes");
                }
                (true, None)
            }
            Some(cgroup) => {
                let oom_cause = cgroup.oom_cause(&process.spec.limits);
                // The removal fails until the last zombie of the cgroup is reaped.
                (cgroup.remove().is_err(), oom_cause)
            }
            None => {
                tree::kill(&mark, None);
                (!tree::pids(&mark, None).is_empty(), None)
            }
        };
        process.oom_cause = process.oom_cause.or(oom_cause);
        if alive || is_status_pending(process, now) {
            process.schedule_recheck(now);
        } else {
            self.record_exit(id, now);
        }
    }

    /// Records the exit after the whole tree is gone.
    fn record_exit(&mut self, id: &ProcessId, now: Now) {
        self.drain(id, now);
        let Some(process) = self.processes.get_mut(id) else {
            return;
        };
        process.cgroup = None;
        process.recheck = None;
        let failure = process.exec_failure.take();
        let has_start_waiter = process
            .waiters
            .iter()
            .any(|waiter| waiter.until != WaitCondition::Exited);
        let mut output = process.log.last_lines();
        output.extend(failure.as_ref().map(|failure| failure.message.clone()));
        let status = process.main_exit_status.take();
        let oom_cause = process.oom_cause.take();
        let exit = process.exit.insert(ProcessExit {
            code: status.and_then(|status| status.code()),
            signal: status.and_then(|status| status.signal()),
            out_of_memory: oom_cause.is_some(),
            node_out_of_memory: oom_cause == Some(OomCause::Node),
            at: now.time(),
            output,
            lease_expired: process.lease_expired,
        });
        if exit.out_of_memory && !process.stop_requested {
            // SIGKILL leaves no trace in the output of the process itself.
            let line = format!("fleet: the process {exit}\n");
            let queue = &mut self.logs.queue;
            process.log.append(Stream::Err, line.as_bytes(), now, queue);
            process.log.end(now, queue);
        }
        match failure {
            // The program never ran: fail the calls that wait for it, and free the id.
            Some(refused) if has_start_waiter => {
                for until in [
                    WaitCondition::Executed,
                    WaitCondition::Ready,
                    WaitCondition::Exited,
                ] {
                    self.reply_waiters(id, until, Err(refused.clone()));
                }
                self.drop_process(id);
            }
            _ => self.after_exit(id, now),
        }
    }

    fn after_exit(&mut self, id: &ProcessId, now: Now) {
        let Some(process) = self.processes.get_mut(id) else {
            return;
        };
        if process.should_restart() && self.shutting_down.is_none() {
            let uptime = process
                .started
                .map_or_else(Default::default, |started| now.mono - started.mono);
            let pause = process.backoff.pause(uptime);
            process.phase = Phase::BackingOff;
            process.ready = false;
            process.restart_at = Some(now.mono + pause);
            self.save(id);
            self.emit_event(id, EventKind::Restarting, pause);
            self.reply_waiters(id, WaitCondition::Executed, Ok(()));
            return;
        }
        self.mark_exited(id);
    }

    /// Marks a process as exited, without a restart.
    pub(super) fn mark_exited(&mut self, id: &ProcessId) {
        self.cancel_replacement(id);
        let Some(mut process) = self.processes.remove(id) else {
            return;
        };
        process.phase = Phase::Exited;
        process.ready = false;
        process.restart_at = None;
        process.kill_at = None;
        self.close_fifos(&mut process);
        process.fifos.remove();
        let exit = process.exit.clone().unwrap_or_default();
        self.processes.insert(id.clone(), process);
        self.save(id);
        self.emit_event(id, EventKind::Exited, Duration::ZERO);
        let text = format!("process {id} {exit} before it was ready");
        self.reply_waiters(
            id,
            WaitCondition::Ready,
            Err(refuse(Refusal::NotReady, text)),
        );
        self.reply_waiters(id, WaitCondition::Executed, Ok(()));
        self.reply_waiters(id, WaitCondition::Exited, Ok(()));
    }

    pub(super) fn tick_restart(&mut self, id: &ProcessId, now: Now) {
        let Some(process) = self.processes.get_mut(id) else {
            return;
        };
        if process.restart_at.is_none_or(|at| at > now.mono) {
            return;
        }
        process.restart_at = None;
        if let Err(error) = self.launch(id, now) {
            tracing::error!(%id, %error, "process cannot be started again");
            if let Some(process) = self.processes.get_mut(id) {
                process.phase = Phase::BackingOff;
                process.restart_at = Some(now.mono + process.backoff.pause(Default::default()));
            }
        }
    }
}

/// Reads the status of an adopted process if it is available. Returns true while it is still
/// expected.
fn is_status_pending(process: &mut Process, now: Now) -> bool {
    let Some((pidfd, deadline)) = &process.unread_status else {
        return false;
    };
    match sys::exit_status(pidfd) {
        Some(status) => process.main_exit_status = Some(status),
        None if now.mono < *deadline => return true,
        None => {}
    }
    process.unread_status = None;
    false
}
