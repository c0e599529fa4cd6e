//! Measures the memory and the CPU time that a node uses without apps.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};

use crate::binaries::binaries;
use crate::cluster::Cluster;
use crate::process::{Process, Role, thread_time};
use crate::wait;

/// The wait before the measurement. It excludes the work of starting, and gives the allocator time
/// to return freed memory to the kernel.
const WARM_UP: Duration = Duration::from_secs(15);
const DURATION: Duration = Duration::from_secs(30);

/// The mean over the nodes of a cluster.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    /// The proportional set size: a page that several processes share counts once in total.
    pub memory_mb: f64,
    pub percent_of_core: f64,
}

/// Starts a cluster, and returns the usage of each kind of process.
pub async fn run(nodes: usize) -> Result<BTreeMap<Role, Usage>> {
    let cluster = start(nodes).await?;
    let usage = of(&cluster).await?;
    cluster.end().map(|()| usage)
}

/// Starts a cluster that reads its program from the disk, as after a boot. The kernel maps whole folios, so
/// the result would otherwise depend on how the file has come into the page cache.
pub(crate) async fn start(nodes: usize) -> Result<Cluster> {
    let program = std::fs::File::open(binaries()?.fleetd)?;
    program.sync_all()?;
    rustix::fs::fadvise(program, 0, None, rustix::fs::Advice::DontNeed)?;
    Cluster::start(nodes).await
}

pub(crate) async fn of(cluster: &Cluster) -> Result<BTreeMap<Role, Usage>> {
    let nodes = cluster.nodes.len();
    wait::holds_for("the warm-up", WARM_UP, async || Ok(())).await?;
    let processes = Vec::from_iter(cluster.nodes.iter().flat_map(|node| node.processes()));
    let before: Vec<_> = processes
        .iter()
        .map(|process| thread_time(process.pid))
        .collect::<Result<_>>()?;
    let began = Instant::now();
    wait::holds_for("running processes", DURATION, async || {
        ensure!(processes.iter().all(Process::is_alive), "one has exited");
        Ok(())
    })
    .await?;
    let mut usage: BTreeMap<Role, Usage> = BTreeMap::new();
    for (process, before) in processes.iter().zip(before) {
        let share = thread_time(process.pid)?
            .saturating_sub(before)
            .div_duration_f64(began.elapsed());
        let usage = usage.entry(process.role).or_default();
        usage.percent_of_core += 100.0 * share / nodes as f64;
        usage.memory_mb += proportional_bytes(process)? / 1e6 / nodes as f64;
    }
    Ok(usage)
}

pub(crate) fn proportional_bytes(process: &Process) -> Result<f64> {
    let text = std::fs::read_to_string(format!("/proc/{}/smaps_rollup", process.pid))?;
    let line = text.lines().find_map(|line| line.strip_prefix("Pss:"));
    let kib = line.and_then(|line| line.trim().strip_suffix("kB"));
    Ok(kib
        .context("no proportional set size")?
        .trim()
        .parse::<f64>()?
        * 1024.0)
}
