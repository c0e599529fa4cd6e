//! Kills a process when the node thrashes, as the kernel's OOM killer would do minutes later.

use rustix::process::Signal;

use super::{
    super::{
        cgroup::{Detector, Hierarchy, OomCause},
        clock::Now,
        identity,
        spec::Restart,
    },
    Table,
};

impl Table {
    pub(super) fn tick_thrashing(&mut self, now: Now) {
        if now.mono < self.next_memory_check {
            return;
        }
        let headroom = self.hierarchy.as_ref().and_then(Hierarchy::headroom);
        self.next_memory_check = now.mono + Detector::interval(headroom);
        if let Some(headroom) = headroom.filter(|it| self.thrashing.is_thrashing(*it)) {
            self.kill_for_memory(headroom.limit, now);
        }
    }

    fn kill_for_memory(&mut self, limit: u64, now: Now) {
        // The others are control and the ingress.
        let apps = (self.processes.values_mut()).filter(|it| it.spec.restart != Restart::Always);
        let victims = apps.filter_map(|it| Some((it.cgroup.as_ref()?.oom_victim(limit)?, it)));
        let Some(((_, pid), process)) = victims.max_by_key(|(victim, _)| *victim) else {
            return;
        };
        tracing::warn!(id = %process.spec.id, pid, "killing a process, because the node thrashes");
        identity::send_signal(pid, Signal::KILL);
        process.oom_cause = Some(OomCause::Node);
        process.thrashing_kills += 1;
        // The tree may go on without this member, and then no exit tells of the kill.
        let id = process.spec.id.clone();
        self.note(
            &id,
            "killed a process, because the node ran out of memory",
            now,
        );
    }
}
