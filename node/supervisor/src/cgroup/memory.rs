//! Keeps a node responsive when its apps use all memory.
//!
//! Before the kernel kills a process for the machine's lack of memory, it evicts the code of all
//! programs, which stalls them for up to minutes. So the node's processes share a limit below the
//! size of the machine, and within that limit the memory of control and the ingress is not
//! reclaimed.

use std::path::Path;

use super::{
    Cgroup, Kind,
    usage::{field, number},
    write,
};
use crate::spec::Limits;

const MIB: u64 = 1 << 20;

/// Why the OOM killer killed a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) enum OomCause {
    /// Its tree reached its own limit.
    Limit,
    /// The limit of the node or the memory of the machine was reached.
    Node,
}

fn machine_bytes() -> u64 {
    let machine = rustix::system::sysinfo();
    #[allow(clippy::useless_conversion, reason = "it has 32 bits on some targets")]
    let units = u64::from(machine.totalram);
    units * u64::from(machine.mem_unit)
}

/// Returns the limit of all processes together. The rest is for the kernel, the agent and the
/// machine's other services.
fn node_limit(machine_bytes: u64) -> u64 {
    machine_bytes - (192 * MIB + machine_bytes / 20).min(machine_bytes / 3)
}

/// Limits the directory that contains the node's cgroups. Errors are ignored, because the memory
/// controller can be missing.
pub(super) fn limit_node(kind: Kind, dir: &Path) {
    let (usage, file) = match kind {
        Kind::Unified => ("memory.current", "memory.max"),
        Kind::Memory => ("memory.usage_in_bytes", "memory.limit_in_bytes"),
        Kind::Cpu | Kind::Pids => return,
    };
    let limit = node_limit(machine_bytes());
    // A limit below the current usage would kill processes that an earlier version started.
    if number(&dir.join(usage)) < limit {
        let _ = write(&dir.join(file), &limit.to_string());
    }
}

impl Cgroup {
    /// Returns the memory that the members can use. An operator may have set a lower limit than
    /// fleet's, also in a parent cgroup.
    pub(super) fn memory_limit(&self) -> Option<u64> {
        let (_, dir) = self.controller_dir(Kind::Memory)?;
        let limits = dir.ancestors().flat_map(|it| {
            ["memory.max", "memory.limit_in_bytes"].map(|file| number(&it.join(file)))
        });
        limits
            .filter(|it| *it > 0)
            .chain([node_limit(machine_bytes())])
            .min()
    }

    /// Exempts the memory of this tree from reclaim. Only cgroup v2 can do that.
    pub(in super::super) fn protect_memory(&self) {
        if let Some((Kind::Unified, dir)) = self.controller_dir(Kind::Memory) {
            let bytes = (machine_bytes() / 16).min(512 * MIB);
            let _ = write(&dir.join("memory.min"), &bytes.to_string());
        }
    }

    /// Makes the OOM killer kill only the largest member, as cgroup v1 always does. Otherwise a
    /// command of `fleet exec` that exceeds the limit would end the frontend too.
    pub(in super::super) fn kill_singly_on_oom(&self) {
        if let Some((Kind::Unified, dir)) = self.controller_dir(Kind::Memory) {
            let _ = write(&dir.join("memory.oom.group"), "0");
        }
    }

    /// Returns `None` if the OOM killer has killed no member.
    pub(in super::super) fn oom_cause(&self, limits: &Limits) -> Option<OomCause> {
        let reached_limit = match self.controller_dir(Kind::Memory)? {
            (Kind::Unified, dir) => field(&dir.join("memory.events"), "oom") > 0,
            // cgroup v1 has no such counter. It rounds the limit, and charges pages in batches.
            (_, dir) => limits
                .memory_bytes
                .is_some_and(|it| number(&dir.join("memory.max_usage_in_bytes")) + 2 * MIB >= it),
        };
        (self.read_usage().oom_kills > 0).then_some(match reached_limit {
            true => OomCause::Limit,
            false => OomCause::Node,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_machines_keep_most_of_their_memory_for_apps() {
        let limits = [384, 1024, 65_536].map(|size| node_limit(size * MIB) / MIB);
        assert_eq!(limits, [256, 780, 62_067]);
    }

    #[test]
    fn a_kill_below_the_own_limit_is_caused_by_the_node() -> std::io::Result<()> {
        let dir = tempfile::tempdir()?;
        let dirs = vec![(Kind::Unified, dir.path().to_owned())];
        let cgroup = Cgroup { dirs };
        for (events, cause) in [
            ("oom 0\noom_kill 0\n", None),
            ("oom 1\noom_kill 2\n", Some(OomCause::Limit)),
            ("oom 0\noom_kill 1\n", Some(OomCause::Node)),
        ] {
            std::fs::write(dir.path().join("memory.events"), events)?;
            assert_eq!(cgroup.oom_cause(&Limits::default()), cause);
        }
        let dirs = vec![(Kind::Memory, dir.path().to_owned())];
        let (cgroup, memory_bytes) = (Cgroup { dirs }, Some(320 * MIB));
        let limits = Limits {
            memory_bytes,
            ..Limits::default()
        };
        std::fs::write(dir.path().join("memory.oom_control"), "oom_kill 1\n")?;
        for (peak, cause) in [(320, OomCause::Limit), (170, OomCause::Node)] {
            std::fs::write(
                dir.path().join("memory.max_usage_in_bytes"),
                (peak * MIB).to_string(),
            )?;
            assert_eq!(cgroup.oom_cause(&limits), Some(cause));
        }
        Ok(())
    }
}
