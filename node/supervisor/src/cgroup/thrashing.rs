//! Detects that a node is out of memory although the kernel kills nothing.
//!
//! The kernel kills only when it can reclaim no page. With a fast disk, it can go on for minutes
//! evicting the code that programs need next, while none of them makes progress.

use std::{fs, path::Path, time::Duration};

use super::{
    Cgroup, Kind,
    usage::{fields, number},
};
use crate::{identity, sys};

/// A node that does not thrash has this many only for a moment, when a program starts.
const MAJOR_FAULTS_PER_CHECK: u64 = 50;
const CHECKS_IN_A_ROW: u8 = 3;

/// The state of the cgroup that is nearest to its limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) struct Headroom {
    pub(in super::super) limit: u64,
    /// Free memory, file cache and free swap.
    bytes: u64,
    major_faults: u64,
}

impl Headroom {
    /// Reads the node's cgroup and its parents, where an operator may have set a lower limit.
    pub(super) fn read(node: &Cgroup) -> Option<Self> {
        let (kind, dir) = node.controller_dir(Kind::Memory)?;
        let all = dir.ancestors().filter_map(|it| Self::of(kind, it));
        let mut least = all.min_by_key(|it| it.bytes)?;
        let machine = rustix::system::sysinfo();
        #[allow(clippy::useless_conversion, reason = "it has 32 bits on some targets")]
        let swap = u64::from(machine.freeswap) * u64::from(machine.mem_unit);
        least.bytes += swap;
        Some(least)
    }

    fn of(kind: Kind, dir: &Path) -> Option<Self> {
        let (limit, usage, names) = match kind {
            Kind::Unified => (
                "memory.max",
                "memory.current",
                ["active_file", "inactive_file", "pgmajfault"],
            ),
            _ => (
                "memory.limit_in_bytes",
                "memory.usage_in_bytes",
                [
                    "total_active_file",
                    "total_inactive_file",
                    "total_pgmajfault",
                ],
            ),
        };
        // Without a limit, cgroup v2 has "max", and v1 a number near 2^63.
        let limit = Some(number(&dir.join(limit))).filter(|it| (1..1 << 62).contains(it))?;
        let [active, inactive, major_faults] = fields(&dir.join("memory.stat"), names);
        Some(Self {
            limit,
            bytes: (limit + active + inactive).saturating_sub(number(&dir.join(usage))),
            major_faults,
        })
    }
}

#[derive(Debug, Default)]
pub(in super::super) struct Detector {
    major_faults: u64,
    bad_checks: u8,
}

impl Detector {
    /// Returns whether a process must be killed. Page faults alone can come from a database that maps
    /// its files, and a full node without them works.
    pub(in super::super) fn is_thrashing(&mut self, now: Headroom) -> bool {
        let new_faults = now.major_faults.saturating_sub(self.major_faults);
        let is_bad = now.bytes < now.limit / 16 && new_faults >= MAJOR_FAULTS_PER_CHECK;
        let bad_checks = if is_bad { self.bad_checks + 1 } else { 0 };
        *self = Self {
            major_faults: now.major_faults,
            bad_checks: bad_checks % CHECKS_IN_A_ROW,
        };
        bad_checks == CHECKS_IN_A_ROW
    }

    /// Returns the time until the next check, in which a leak of 1 GiB/s would use the headroom.
    pub(in super::super) fn interval(headroom: Option<Headroom>) -> Duration {
        Duration::from_secs(headroom.map_or(10, |it| (it.bytes >> 30).clamp(1, 10)))
    }
}

impl Cgroup {
    /// Returns the score and the pid of the member that the kernel's OOM killer would choose.
    pub(in super::super) fn oom_victim(&self, limit: u64) -> Option<(i64, u32)> {
        let score = |pid: u32| {
            let adjustment = fs::read_to_string(format!("/proc/{pid}/oom_score_adj")).ok()?;
            let adjustment: i64 = adjustment.trim().parse().ok()?;
            let bytes = identity::stat(pid).ok()?.rss * sys::page_size();
            Some((adjustment + i64::try_from(bytes * 1000 / limit).ok()?, pid))
        };
        self.pids().into_iter().filter_map(score).max()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the checks that kill, of those with this headroom in MiB and these new faults.
    fn kills(checks: &[(u64, u64)]) -> Vec<usize> {
        let (mut detector, mut major_faults) = (Detector::default(), 0);
        let mut is_thrashing = |(mib, faults): (u64, u64)| {
            major_faults += faults;
            detector.is_thrashing(Headroom {
                limit: 1600 << 20,
                bytes: mib << 20,
                major_faults,
            })
        };
        Vec::from_iter((0..checks.len()).filter(|it| is_thrashing(checks[*it])))
    }

    #[test]
    fn only_lasting_faults_on_a_full_node_kill() {
        assert_eq!(kills(&[(60, 600); 7]), [2, 5]);
        assert!(kills(&[(60, 10); 7]).is_empty());
        assert!(kills(&[(200, 600); 7]).is_empty());
        assert!(kills(&[(60, 600), (60, 600), (60, 0), (60, 600), (60, 600)]).is_empty());
    }

    #[test]
    fn file_cache_is_headroom() -> std::io::Result<()> {
        let dir = tempfile::tempdir()?;
        let stat =
            "anon 700\nfile 250\nshmem 100\ninactive_file 50\nactive_file 100\npgmajfault 7\n";
        fs::write(dir.path().join("memory.stat"), stat)?;
        fs::write(dir.path().join("memory.current"), "990\n")?;
        let headroom = Headroom {
            limit: 1000,
            bytes: 160,
            major_faults: 7,
        };
        for (max, want) in [("1000\n", Some(headroom)), ("max\n", None)] {
            fs::write(dir.path().join("memory.max"), max)?;
            assert_eq!(Headroom::of(Kind::Unified, dir.path()), want);
        }
        Ok(())
    }
}
