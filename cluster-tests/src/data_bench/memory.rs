//! Samples the memory of the daemons that handle the data.

use std::time::Duration;

use anyhow::Result;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::cluster::Cluster;
use crate::process::Role;

const INTERVAL: Duration = Duration::from_millis(100);

/// The anonymous resident memory of the largest agent and of the largest control process.
pub(crate) struct Peaks {
    before: [u64; 2],
    peaks: watch::Receiver<[u64; 2]>,
    _task: JoinSet<()>,
}

impl Peaks {
    pub(crate) fn start(cluster: &Cluster) -> Result<Peaks> {
        let processes = [Role::Agent, Role::Control].map(|role| cluster.processes(&[role]));
        let sample = move || {
            processes.each_ref().map(|processes| {
                let sizes = processes.iter().filter_map(|it| anonymous_bytes(it.pid));
                sizes.max().unwrap_or(0)
            })
        };
        let (before, mut task) = (sample(), JoinSet::new());
        anyhow::ensure!(
            !before.contains(&0),
            "cannot read the memory of the daemons"
        );
        let (sender, peaks) = watch::channel(before);
        task.spawn(async move {
            let mut ticks = tokio::time::interval(INTERVAL);
            loop {
                ticks.tick().await;
                let now = sample();
                sender.send_modify(|peaks| *peaks = [0, 1].map(|role| peaks[role].max(now[role])));
            }
        });
        Ok(Peaks {
            before,
            peaks,
            _task: task,
        })
    }

    /// Returns the figures in MB.
    pub(crate) fn stop(self) -> String {
        let peaks = *self.peaks.borrow();
        let [agent, control] = [0, 1].map(|role| {
            format!(
                "{} to {}",
                self.before[role] / 1_000_000,
                peaks[role] / 1_000_000
            )
        });
        format!("agent {agent}, control {control}")
    }
}

fn anonymous_bytes(pid: i32) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("RssAnon:"))?;
    let kib: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kib * 1024)
}
