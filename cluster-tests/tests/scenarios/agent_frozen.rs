//! A node's agent is frozen with SIGSTOP, which stops the node's heartbeats. The node runs `clock`,
//! a singleton. The supervisor stops `clock` before a replacement starts elsewhere, and the agent
//! does not start it again when it resumes.

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::app::Shop;
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::lifetimes::{self, LifetimeWatcher};
use fleet_cluster_tests::process::{Process, Role};
use fleet_cluster_tests::{faults, wait};

use super::worker_partitioned::{MANIFEST, processes_on, wait_for_healthy, wait_until_moved};

#[tokio::test(flavor = "multi_thread")]
async fn the_supervisor_stops_the_singleton() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    Shop::deploy_with_manifest(&cluster, MANIFEST, "one").await?;
    let lifetimes = LifetimeWatcher::watch(cluster.dirs(), "clock");
    let clock = wait_for_healthy(&cluster, "clock", 1, wait::DEFAULT_DEADLINE)
        .await?
        .remove(0);
    let node = cluster.index_of(&clock.node)?;
    let first = processes_on(&cluster, node, "clock");
    ensure!(first.len() == 1, "{first:?}");
    let www = processes_on(&cluster, node, "www");

    let frozen = faults::freeze(&cluster.nodes[node], Role::Agent)?;
    faults::wait_for_exit(&first[0]).await?;
    ensure!(
        www.iter().all(Process::is_alive),
        "the supervisor stopped more than the singleton"
    );
    wait_until_moved(&cluster, &[0, 1, 2], "clock", 1, &clock.node).await?;
    frozen.thaw();

    cluster.wait_until_ready().await?;
    let replacement = wait_for_healthy(&cluster, "clock", 1, wait::DEFAULT_DEADLINE)
        .await?
        .remove(0);
    ensure!(
        replacement.node != clock.node && replacement.id != clock.id,
        "{replacement:?}"
    );
    ensure!(
        processes_on(&cluster, node, "clock").is_empty(),
        "the singleton restarted on the old node"
    );
    let lifetimes = lifetimes.stop()?;
    let gap = lifetimes::shortest_gap(&lifetimes)?.context("the singleton was never replaced")?;
    ensure!(lifetimes.len() == 2, "{lifetimes:?}");
    eprintln!("{lifetimes:?}, {gap:?} apart");
    cluster.end()
}
