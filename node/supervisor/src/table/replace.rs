//! Replaces a process: the new one starts with the same listeners and takes over when it is ready.
//! Both accept from the same sockets meanwhile, so no connection is refused.

use super::{
    super::{
        clock::Now,
        process::{Caller, Process, WaitCondition},
        spec::{ProcessId, ProcessSpec},
    },
    Refusal, Refused, Table, deadline_after, not_found, refuse,
};

impl Table {
    pub(in super::super) fn replace(
        &mut self,
        old: &ProcessId,
        spec: ProcessSpec,
        caller: Caller,
        now: Now,
    ) {
        let id = spec.id.clone();
        match self.begin_replacement(old, spec, now) {
            Ok(()) => self.reply_when(&id, caller, WaitCondition::Ready),
            Err(refused) => self.reply(caller, Err(refused)),
        }
    }

    fn begin_replacement(
        &mut self,
        old: &ProcessId,
        spec: ProcessSpec,
        now: Now,
    ) -> Result<(), Refused> {
        let (id, deadline) = (spec.id.clone(), deadline_after(now, spec.ready_within));
        if id == *old {
            return Err(refuse(
                Refusal::Invalid,
                format!("a replacement of {old} needs another id"),
            ));
        }
        // For a repeated call, the new process exists and the old one may be gone.
        let repeated = self.contains(&id);
        if !repeated
            && !self
                .processes
                .get(old)
                .is_some_and(|process| process.info().is_alive())
        {
            return Err(not_found(old));
        }
        self.start_if_absent(spec, now)?;
        if let Some(process) = self.processes.get_mut(&id).filter(|_| !repeated) {
            process.replaces = Some((old.clone(), deadline));
            self.save(&id);
        }
        Ok(())
    }

    /// Stops the old process now that the new one, `id`, is ready. Also stops any process that the
    /// old one was still waiting to replace.
    pub(super) fn complete_replacement(&mut self, id: &ProcessId, now: Now) {
        let replaced = |process: &mut Process| process.replaces.take();
        let mut next = self.processes.get_mut(id).and_then(replaced);
        while let Some((old, _)) = next {
            let Some(process) = self.processes.get_mut(&old) else {
                return;
            };
            next = replaced(process);
            self.retire(&old, now);
        }
    }

    /// Cancels the replacement in which `id` is the new process. The old process keeps running. If
    /// a third process is replacing `id`, that third process now replaces the old one instead.
    pub(super) fn cancel_replacement(&mut self, id: &ProcessId) {
        let cancelled = self.processes.get_mut(id);
        let Some((old, _)) = cancelled.and_then(|process| process.replaces.take()) else {
            return;
        };
        let mut successors = Vec::new();
        for (successor, process) in &mut self.processes {
            if let Some((replaced, _)) = &mut process.replaces
                && replaced == id
            {
                replaced.clone_from(&old);
                successors.push(successor.clone());
            }
        }
        for successor in successors {
            self.save(&successor);
        }
    }

    /// If the new process `id` has missed its deadline to become ready, cancels the replacement and
    /// stops `id`. The old process keeps running.
    pub(super) fn tick_replacement(&mut self, id: &ProcessId, now: Now) {
        let Some(process) = self.processes.get_mut(id) else {
            return;
        };
        if process
            .replaces
            .as_ref()
            .is_none_or(|(_, deadline)| *deadline > now.mono)
        {
            return;
        }
        let (within, grace) = (process.spec.ready_within, process.spec.stop_grace);
        self.cancel_replacement(id);
        let text = format!("process {id} was not ready within {within:?}");
        self.reply_waiters(
            id,
            WaitCondition::Ready,
            Err(refuse(Refusal::NotReady, text)),
        );
        self.request_stop(id, grace, now);
    }
}
