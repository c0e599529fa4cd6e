//! Measures the time from `kill -9` of the leader to the next acknowledged write.
//!
//! The client starts a write at every node every few milliseconds, without waiting for earlier
//! writes. The first acknowledgement ends the trial. The result therefore depends only on the
//! cluster, not on the order of a client's retries or on its timeouts.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use fleet_proto::v1;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;

use crate::app;
use crate::cluster::Cluster;
use crate::etcd::{self, Etcd};
use crate::process::Role;
use crate::wait;

/// The interval between writes to one node.
const WRITE_INTERVAL: Duration = Duration::from_millis(20);

/// The failover times of one system.
#[derive(Debug)]
pub struct FailoverTimes {
    pub name: &'static str,
    /// A description of its Raft timers: the heartbeat interval and the range of the election
    /// timeout.
    pub timers: &'static str,
    pub times: Vec<Duration>,
}

impl FailoverTimes {
    pub fn new(name: &'static str, timers: &'static str) -> FailoverTimes {
        FailoverTimes {
            name,
            timers,
            times: Vec::new(),
        }
    }

    /// Returns the time that `percent` of the trials did not exceed.
    pub fn percentile(&self, percent: usize) -> Duration {
        let mut sorted = self.times.clone();
        sorted.sort_unstable();
        let rank = (sorted.len() * percent).div_ceil(100).max(1);
        sorted.get(rank - 1).copied().unwrap_or_default()
    }
}

impl std::fmt::Display for FailoverTimes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "  {:<7} {:<41}", self.name, self.timers)?;
        for percent in [0, 50, 90, 100] {
            write!(f, " {:>6} ms", self.percentile(percent).as_millis())?;
        }
        Ok(())
    }
}

/// Kills the leader's control process. Waits until the cluster has recovered, and returns the time
/// to the first acknowledged write.
pub async fn fleet(cluster: &Cluster, trial: usize) -> Result<Duration> {
    let leader = cluster.wait_until_ready().await?;
    let apis = cluster.apis()?;
    let victim = cluster.nodes[leader].process(Role::Control)?;
    let began = Instant::now();
    victim.kill()?;
    let write = |index: usize, attempt: u64| {
        let mut environments = apis[index].environments();
        async move {
            let request = v1::SetAutoscalingLimitsRequest {
                request_id: format!("failover-{trial}-{index}-{attempt}"),
                app: app::APP.to_owned(),
                environment: "prod".to_owned(),
                min: 2,
                max: 10 + u32::try_from(attempt % 2)?,
            };
            environments.set_autoscaling_limits(request).await?;
            Ok(())
        }
    };
    first_acknowledged(apis.len(), write).await?;
    let took = began.elapsed();
    cluster.wait_until_ready().await?;
    Ok(took)
}

/// Like [`fleet`], but kills etcd's leader, and restarts it after the measurement.
pub async fn etcd(cluster: &mut Etcd) -> Result<Duration> {
    let leader = cluster.wait_until_ready().await?;
    let addresses = cluster.addresses();
    let began = Instant::now();
    cluster.kill(leader)?;
    first_acknowledged(addresses.len(), |index, _| etcd::put(addresses[index])).await?;
    let took = began.elapsed();
    cluster.restart(leader)?;
    cluster.wait_until_ready().await?;
    Ok(took)
}

/// Starts writes to every node at a fixed interval, until one succeeds. `write` receives the index
/// of a node and the number of the attempt.
async fn first_acknowledged<F: Future<Output = Result<()>>>(
    node_count: usize,
    write: impl Fn(usize, u64) -> F,
) -> Result<()> {
    let mut ticks = tokio::time::interval(WRITE_INTERVAL);
    let mut attempts = FuturesUnordered::new();
    let mut attempt_number = 0;
    let acknowledged = async {
        loop {
            tokio::select! {
                _ = ticks.tick() => {
                    attempt_number += 1;
                    attempts.extend((0..node_count).map(|index| write(index, attempt_number)));
                }
                Some(Ok(())) = attempts.next() => return,
            }
        }
    };
    tokio::time::timeout(wait::DEFAULT_DEADLINE, acknowledged)
        .await
        .context("no write was acknowledged")
}

/// Alternates between the systems, so that other load on the machine affects all of them equally.
/// Calls `progress` after each trial. Without `etcd_program`, only fleet is measured.
pub async fn trials(
    trials: usize,
    etcd_program: Option<&Path>,
    progress: impl Fn(usize),
) -> Result<Vec<FailoverTimes>> {
    ensure!(trials > 0, "the number of trials must be positive");
    let cluster = Cluster::start(3).await?;
    cluster.cli.ok(&["apps", "create", app::APP]).await?;
    let root = cluster.path().join("etcd");
    let mut peers = Vec::new();
    if let Some(program) = etcd_program {
        for (name, timers, heartbeat_ms, election_ms) in [
            ("etcd", "defaults: 100, 1000-2000 ms", 100, 1_000),
            ("etcd", "fleet's timers: 100, 500-1000 ms", 100, 500),
        ] {
            let etcd_timers = etcd::Timers {
                heartbeat_ms,
                election_ms,
            };
            let root = root.join(election_ms.to_string());
            let peer = Etcd::start(program, &root, etcd_timers).await?;
            peers.push((peer, FailoverTimes::new(name, timers)));
        }
    }
    let mut fleet_times = FailoverTimes::new("fleet", "defaults: 100, 500-1000 ms");
    for trial in 0..trials {
        fleet_times.times.push(fleet(&cluster, trial).await?);
        for (peer, result) in &mut peers {
            result.times.push(etcd(peer).await?);
        }
        progress(trial + 1);
    }
    let mut results = vec![fleet_times];
    results.extend(peers.into_iter().map(|(_, result)| result));
    cluster.end()?;
    Ok(results)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_use_the_nearest_rank() {
        let mut result = FailoverTimes::new("x", "none");
        result.times = (1..=30).rev().map(Duration::from_millis).collect();
        let at = |percent| result.percentile(percent).as_millis();
        assert_eq!([at(0), at(50), at(90), at(100)], [1, 15, 27, 30]);
        assert_eq!(
            FailoverTimes::new("x", "none").percentile(50),
            Duration::ZERO
        );
    }
}
