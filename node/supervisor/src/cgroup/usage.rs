//! Reads the resource usage of a cgroup. One sample takes about 32 µs.

use std::{fs, path::Path};

use super::{Cgroup, Kind};

/// One sample. Values for which the machine has no cgroup accounting are 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in super::super) struct UsageSample {
    /// The total CPU time since the cgroup was created.
    pub(in super::super) cpu_usec: u64,
    /// Excludes reclaimable file cache.
    pub(in super::super) memory_bytes: u64,
    /// Excludes all file cache. Includes shared memory and tmpfs.
    pub(in super::super) anonymous_bytes: u64,
    /// Processes and threads; only processes if the pids controller is missing.
    pub(in super::super) pids: u32,
    pub(in super::super) oom_kills: u64,
}

pub(super) fn read(cgroup: &Cgroup) -> UsageSample {
    let mut sample = UsageSample::default();
    if let Some(dir) = cgroup.dir(Kind::Unified) {
        // Accounted in every v2 cgroup, with or without the cpu controller.
        sample.cpu_usec = field(&dir.join("cpu.stat"), "usage_usec");
    }
    match cgroup.controller_dir(Kind::Memory) {
        Some((Kind::Unified, dir)) => {
            let [cache, private, shared] =
                fields(&dir.join("memory.stat"), ["inactive_file", "anon", "shmem"]);
            sample.anonymous_bytes = private + shared;
            sample.memory_bytes = number(&dir.join("memory.current")).saturating_sub(cache);
            sample.oom_kills = field(&dir.join("memory.events"), "oom_kill");
        }
        Some((_, dir)) => {
            let [cache, private, shared] = fields(
                &dir.join("memory.stat"),
                ["total_inactive_file", "total_rss", "total_shmem"],
            );
            sample.anonymous_bytes = private + shared;
            sample.memory_bytes = number(&dir.join("memory.usage_in_bytes")).saturating_sub(cache);
            sample.oom_kills = field(&dir.join("memory.oom_control"), "oom_kill");
        }
        None => {}
    }
    let pids = cgroup
        .controller_dir(Kind::Pids)
        .map_or(0, |(_, dir)| number(&dir.join("pids.current")));
    let pids = if pids > 0 {
        pids
    } else {
        cgroup.pids().len() as u64
    };
    sample.pids = u32::try_from(pids).unwrap_or(u32::MAX);
    sample
}

pub(super) fn number(path: &Path) -> u64 {
    fs::read_to_string(path)
        .ok()
        .and_then(|text| text.trim().parse().ok())
        .unwrap_or(0)
}

/// Returns the value of `name` in a file with lines of the form `name value`.
pub(super) fn field(path: &Path, name: &str) -> u64 {
    fields(path, [name])[0]
}

pub(super) fn fields<const N: usize>(path: &Path, names: [&str; N]) -> [u64; N] {
    let text = fs::read_to_string(path).unwrap_or_default();
    names.map(|name| {
        let mut values = text.lines().filter_map(|line| line.split_once(' '));
        values
            .find(|(key, _)| *key == name)
            .and_then(|(_, value)| value.trim().parse().ok())
            .unwrap_or(0)
    })
}
