//! A rollback to a loaded release only changes the routes: the switch is one log entry, and no
//! process starts.

use anyhow::{Result, ensure};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::census::{self, Census};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::process::Role;
use fleet_cluster_tests::wait;
use fleet_cluster_tests::workload::Load;
use fleet_proto::v1;

#[tokio::test(flavor = "multi_thread")]
async fn it_starts_nothing_and_commits_one_switch() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    let mut sources = Shop::create(cluster.path())?;
    let first = app::go_live(&cluster.cli, &mut sources, "one").await?;
    let second = app::go_live(&cluster.cli, &mut sources, "two").await?;
    let load = app::traffic(cluster.ingresses(), 100).start();
    load.more(100).await?;

    let mut census = Census::default();
    let frontends = || cluster.frontends();
    census.take(&frontends());
    let (mut wanted, mut other) = (first.clone(), second);
    wait::undisturbed(async || {
        let outcome = one_switch(&cluster, &wanted).await;
        // A retry switches back to the other release.
        std::mem::swap(&mut wanted, &mut other);
        outcome
    })
    .await?;
    census.take(&frontends());
    let started = census.started();
    ensure!(started.is_empty(), "a rollback started {started:?}");

    let mark = std::time::Instant::now();
    load.more(100).await?;
    census.take(&frontends());
    ensure!(
        census.started().is_empty(),
        "started afterwards: {:?}",
        census.started()
    );
    let history = load.stop_without_failures().await?;
    // Each attempt swaps the names, so `other` is now the active release.
    let before = if other == first { "two" } else { "one" };
    ensure!(
        app::answers_of(&history.since(mark), before) == 0,
        "the release before answered"
    );
    cluster.end()
}

/// Activates a loaded release and checks the number of route tables and log entries.
async fn one_switch(cluster: &Cluster, release: &str) -> Result<()> {
    let api = cluster.api(0)?;
    let leader = cluster.api(cluster.leader().await?)?;
    let before = leader.status().await?;
    let answer = api
        .environments()
        .activate(v1::ActivateRequest {
            request_id: format!("rollback to {release} after {}", before.committed_index),
            app: app::APP.to_owned(),
            environment: "prod".to_owned(),
            release: release.to_owned(),
            now: false,
        })
        .await?
        .into_inner();
    let goal = answer.receipt.and_then(|receipt| receipt.wait);
    api.wait(goal).await?;
    let after = leader.status().await?;
    let generations = after.route_generation - before.route_generation;
    ensure!(
        generations == 1,
        "{generations} route tables for one switch"
    );
    // The command, the switch, and the entries that end the rollout (confirmed, drained).
    let entries = after.committed_index - before.committed_index;
    ensure!(
        (2..=4).contains(&entries),
        "{entries} log entries for a rollback"
    );
    Ok(())
}
