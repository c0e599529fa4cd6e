//! Samples of the running processes, to detect which ones started or exited.

use std::collections::{BTreeMap, BTreeSet};

use crate::process::Process;

/// Fails if a process exited or started between two samples.
pub fn ensure_unchanged(
    before: &BTreeSet<Process>,
    after: &BTreeSet<Process>,
) -> anyhow::Result<()> {
    let exited_processes: Vec<_> = before.difference(after).collect();
    let started_processes: Vec<_> = after.difference(before).collect();
    anyhow::ensure!(
        exited_processes.is_empty() && started_processes.is_empty(),
        "exited: {exited_processes:?}; started: {started_processes:?}"
    );
    Ok(())
}

/// Records every sampled process by pid and start time.
#[derive(Debug, Default)]
pub struct ProcessTracker {
    processes: BTreeMap<(i32, u64), Process>,
    first: Option<BTreeSet<(i32, u64)>>,
}

impl ProcessTracker {
    pub fn record(&mut self, alive: &BTreeSet<Process>) {
        let keys: BTreeSet<(i32, u64)> = alive.iter().map(|p| (p.pid, p.started)).collect();
        self.first.get_or_insert(keys);
        self.processes
            .extend(alive.iter().map(|p| ((p.pid, p.started), p.clone())));
    }

    /// Returns the processes that were not in the first sample.
    pub fn started(&self) -> Vec<&Process> {
        let first = self.first.as_ref();
        self.processes
            .iter()
            .filter(|(key, _)| first.is_some_and(|first| !first.contains(key)))
            .map(|(_, process)| process)
            .collect()
    }
}
