//! All fleet processes of three nodes are killed at once while commands are running. After the
//! restart, every acknowledged write exists, all nodes have the same state, and the same frontend
//! processes still run and are managed again.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Result, ensure};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cli::Cli;
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::process::Role;
use fleet_cluster_tests::wait;

#[tokio::test(flavor = "multi_thread")]
async fn nothing_acknowledged_is_lost() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let mut sources = Shop::deploy(&cluster, "one").await?;
    let frontends = cluster.frontends();
    ensure!(!frontends.is_empty(), "no frontend runs");

    let stop = AtomicBool::new(false);
    let writers = async {
        let writes = (0..3).map(|writer| write(cluster.cli.clone(), writer, &stop));
        futures::future::join_all(writes).await
    };
    let killer = async {
        // Some writes are acknowledged, and some are in flight.
        let wait_result = wait_for_variables(&cluster, 12).await;
        let killed = kill_all(&cluster);
        stop.store(true, Ordering::Relaxed);
        wait_result.and(killed)
    };
    let (acknowledged, killed) = tokio::join!(writers, killer);
    killed?;

    for index in 0..cluster.nodes.len() {
        cluster.nodes[index].start().await?;
    }
    cluster.wait_until_ready().await?;
    let variables = app::variables(&cluster.cli).await?;
    for (name, value) in acknowledged.iter().flatten() {
        ensure!(
            variables.get(name) == Some(value),
            "{name}={value} was acknowledged and is lost"
        );
    }
    cluster.wait_for_equal_states(3).await?;
    let now = cluster.frontends();
    ensure!(
        now == frontends,
        "frontends before: {frontends:?}, after: {now:?}"
    );
    // The cluster controls the frontends again.
    app::go_live(&cluster.cli, &mut sources, "two").await?;
    cluster.end()
}

/// Sets variables until `stop` is set, and returns the acknowledged ones.
async fn write(cli: Cli, writer: usize, stop: &AtomicBool) -> BTreeMap<String, String> {
    let mut acknowledged = BTreeMap::new();
    for number in 0.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let (name, value) = (format!("KEY_{writer}_{number}"), format!("value-{number}"));
        let pair = format!("{name}={value}");
        let result = cli.run(&["env", "set", &pair, "-a", app::APP]).await;
        if result.is_ok_and(|output| output.code == 0) {
            acknowledged.insert(name, value);
        }
    }
    acknowledged
}

async fn wait_for_variables(cluster: &Cluster, count: usize) -> Result<()> {
    wait::until("variables to be set", async || {
        let now = app::variables(&cluster.cli).await?.len();
        ensure!(now >= count, "{now} are set");
        Ok(())
    })
    .await
}

/// Kills the agents first, because they would restart the other processes. Frontends keep running.
fn kill_all(cluster: &Cluster) -> Result<()> {
    for role in [
        Role::Agent,
        Role::Supervisor,
        Role::Control,
        Role::Ingress,
        Role::Gateway,
    ] {
        for node in &cluster.nodes {
            node.process(role)?.kill()?;
        }
    }
    Ok(())
}
