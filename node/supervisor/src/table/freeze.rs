//! Pauses all processes that have the same claim, so that their files can be copied consistently.
//!
//! A freeze ends when its client calls `thaw` or closes the connection, after
//! [`MAX_FREEZE`], when one of its processes must stop, and when a new supervisor starts.

use std::{io, time::Instant};

use super::{
    super::{
        clock::Now, process::Process, protocol::MAX_FREEZE, spec::ProcessId, status::Phase, tree,
    },
    Refusal, Refused, Table, refuse,
};

pub(super) struct Freeze {
    pub(super) claims: Vec<String>,
    connection: u64,
    pub(super) until: Instant,
}

impl Table {
    /// Begins or continues a freeze. Refuses with `Refusal::NotReady` until all processes are
    /// frozen.
    pub(in super::super) fn freeze(
        &mut self,
        claims: &[String],
        is_brief: bool,
        connection: u64,
        now: Now,
    ) -> Result<(), Refused> {
        let wait = |text: String| Err(refuse(Refusal::NotReady, text));
        match &self.freeze {
            Some(freeze) if freeze.connection == connection && freeze.claims == claims => {}
            Some(freeze) => {
                return wait(format!(
                    "the users of {} are frozen",
                    freeze.claims.join(", ")
                ));
            }
            None => {
                // A starting or stopping process has a deadline, which would keep running while it
                // is frozen. But a stop can take hours, and a brief freeze takes little of that.
                let is_busy = |it: &&Process| match it.phase {
                    Phase::Stopping | Phase::Clearing => !is_brief,
                    phase => phase != Phase::Running,
                };
                if let Some(busy) = self.claimants(claims).find(is_busy) {
                    return wait(format!("process {} is starting or stopping", busy.spec.id));
                }
                self.freeze = Some(Freeze {
                    claims: claims.to_vec(),
                    connection,
                    until: now.mono + MAX_FREEZE,
                });
            }
        }
        let mut result = Ok(());
        for process in self.claimants(claims) {
            let id = &process.spec.id;
            match self.set_frozen(process, true) {
                Ok(true) => {}
                Ok(false) => result = wait(format!("process {id} is still in a system call")),
                Err(error) => {
                    let text = format!("cannot freeze process {id}: {error}");
                    return Err(refuse(Refusal::Internal, text));
                }
            }
        }
        result
    }

    /// Ends the freeze of `connection`. Refuses if that freeze has already ended.
    pub(in super::super) fn thaw(&mut self, connection: u64) -> Result<(), Refused> {
        if self.frozen_by() != Some(connection) {
            let text = format!(
                "the freeze ended early, because a process had to stop or {MAX_FREEZE:?} had passed"
            );
            return Err(refuse(Refusal::Conflict, text));
        }
        self.end_freeze();
        Ok(())
    }

    /// Returns the connection that requested the current freeze.
    pub(in super::super) fn frozen_by(&self) -> Option<u64> {
        self.freeze.as_ref().map(|freeze| freeze.connection)
    }

    pub(in super::super) fn end_freeze(&mut self) {
        if let Some(freeze) = self.freeze.take() {
            self.resume(self.claimants(&freeze.claims));
        }
    }

    /// Ends the freeze if it includes this process.
    pub(super) fn end_freeze_of(&mut self, id: &ProcessId) {
        let includes = |freeze: &Freeze| self.claimants(&freeze.claims).any(|it| it.spec.id == *id);
        if self.freeze.as_ref().is_some_and(includes) {
            self.end_freeze();
        }
    }

    /// Thaws the processes that were taken over from the previous supervisor, which may have frozen
    /// them.
    pub(super) fn thaw_adopted(&self) {
        let running = self.processes.values().filter(|it| it.main.is_some());
        self.resume(running.filter(|it| !it.spec.claims.is_empty()));
    }

    fn resume<'a>(&self, processes: impl Iterator<Item = &'a Process>) {
        for process in processes {
            if let Err(error) = self.set_frozen(process, false) {
                tracing::error!(id = %process.spec.id, %error, "cannot thaw the process");
            }
        }
    }

    /// Freezes or thaws a process with its descendants. After a request to freeze, returns whether
    /// all of them are frozen now.
    fn set_frozen(&self, process: &Process, frozen: bool) -> io::Result<bool> {
        match &process.cgroup {
            Some(cgroup) => cgroup.set_frozen(frozen),
            None => {
                // Without a cgroup, descendants are found by this value in their environment.
                let mark = tree::mark(&self.node, &process.spec.id);
                Ok(tree::set_stopped(&mark, process.pid(), frozen))
            }
        }
    }
}
