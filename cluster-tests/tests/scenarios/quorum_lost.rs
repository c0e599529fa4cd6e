//! Two of three voters are lost permanently. One command on the survivor recovers the cluster: its
//! acknowledged writes are kept, its frontends keep running, commands work, and two new nodes join
//! and vote. The command is refused while a quorum exists. A lost node that returns is not a
//! member.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cli::REFUSED;
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::process::Role;
use fleet_cluster_tests::{faults, wait};

const RECOVER: [&str; 7] = [
    "cluster",
    "recover",
    "--from",
    "this-node",
    "--no-confirm",
    "-o",
    "json",
];

#[tokio::test(flavor = "multi_thread")]
async fn one_command_recovers_the_cluster() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    Shop::deploy(&cluster, "one").await?;
    for number in 0..20 {
        set(&cluster, number).await?;
    }
    let survivor = (cluster.leader().await? + 1) % 3;
    let refused = cluster
        .cli_on(&cluster.nodes[survivor])
        .expect_failure(REFUSED, &["the quorum is not lost"], &RECOVER)
        .await?;
    ensure!(refused.stderr.contains("3 of 3 voters"), "{refused}");

    let load = app::traffic(vec![cluster.nodes[survivor].http()], 20).start();
    load.wait_for_requests(20).await?;
    let frontends = cluster.nodes[survivor].frontends();
    for lost in (0..3).filter(|index| *index != survivor) {
        faults::power_off(&cluster.nodes[lost]).await?;
    }
    // Only requests after the power loss are checked. One that is in flight on a lost frontend may
    // fail: the ingress does not retry it when only one healthy frontend is left.
    let powered_off_at = std::time::Instant::now();
    let before = cluster.api(survivor)?.status().await?;

    let report = cluster
        .cli_on(&cluster.nodes[survivor])
        .ok(&RECOVER)
        .await?;
    let report = report.json()?;
    // Recovery also applies log entries that were not known to be committed, although this test
    // rarely produces any.
    let (last, applied) = (report["last_index"].as_u64(), before.applied_index);
    ensure!(
        last >= Some(applied),
        "{report}, applied before: {before:?}"
    );
    ensure!(
        last > Some(applied) || report["state_hash"] == before.state_hash,
        "{report}, before: {before:?}"
    );
    // `generation` counts the restores and recoveries, each of which begins a new Raft log.
    ensure!(report["generation"] == 1, "{report}");
    ensure!(
        report["removed"]
            .as_array()
            .is_some_and(|removed| removed.len() == 2),
        "{report}"
    );

    // One of the lost nodes returns with its data.
    let returned_node = (survivor + 1) % 3;
    cluster.nodes[returned_node].start().await?;
    let survivor_api = cluster.api(survivor)?;
    wait::until("the survivor to lead", async || {
        let status = survivor_api.status().await?;
        ensure!(status.leader_id == status.node_id, "{status:?}");
        Ok(())
    })
    .await
    .with_context(|| cluster.logs())?;
    let values = app::variables(&cluster.cli_to(&[survivor])).await?;
    for number in 0..20 {
        let key = format!("KEY_{number}");
        ensure!(
            values.get(&key) == Some(&number.to_string()),
            "{key} is lost: {values:?}"
        );
    }
    let status = survivor_api.status().await?;
    ensure!(status.members.len() == 1, "{status:?}");
    check_separation(&cluster, returned_node, survivor).await?;

    // The test discards the lost nodes, and two new nodes join and vote.
    let mut lost: Vec<usize> = (0..3).filter(|index| *index != survivor).collect();
    lost.reverse();
    for index in lost {
        cluster.kill_permanently(index)?;
    }
    cluster.join_one().await?;
    cluster.join_one().await?;
    cluster
        .wait_until_ready()
        .await
        .with_context(|| cluster.logs())?;
    for frontend in &frontends {
        ensure!(
            frontend.is_alive(),
            "frontend {frontend:?} of the survivor ended"
        );
    }
    set(&cluster, 20).await?;
    cluster.wait_for_equal_states(3).await?;
    let history = load.stop().await?.since(powered_off_at);
    ensure!(history.failed() == 0, "{history}");
    // The three nodes tolerate the loss of the leader again.
    faults::kill(&cluster.nodes[0], Role::Control).await?;
    wait::until("commands after a failover", async || {
        set(&cluster, 21).await
    })
    .await?;
    cluster.end()
}

/// The returned node and the recovered cluster do not affect each other, and a command sent to
/// the returned node fails as unreachable.
async fn check_separation(cluster: &Cluster, returned_node: usize, survivor: usize) -> Result<()> {
    let old = cluster.api(returned_node)?;
    let applied = wait::until("the returned node to respond", async || {
        Ok(old.status().await?.applied_index)
    })
    .await?;
    let term = cluster.api(survivor)?.status().await?.term;
    set(cluster, 19)
        .await
        .context("the survivor refuses commands")?;
    wait::holds_for(
        "the separation of the two clusters",
        Duration::from_secs(5),
        async || {
            let (old, new) = (old.status().await?, cluster.api(survivor)?.status().await?);
            ensure!(
                old.applied_index == applied && old.generation == 0,
                "{old:?}"
            );
            ensure!(new.leader_id == new.node_id && new.term == term, "{new:?}");
            Ok(())
        },
    )
    .await?;
    let cli = cluster.cli_to(&[returned_node]);
    let set = ["env", "set", "LATE=1", "-a", app::APP];
    cli.wait_until_unreachable(&set).await.map(drop)
}

async fn set(cluster: &Cluster, number: u32) -> Result<()> {
    let pair = format!("KEY_{number}={number}");
    let result = cluster.cli.ok(&["env", "set", &pair, "-a", app::APP]).await;
    result.map(drop)
}
