//! A rollback to a release that is still loaded only changes the routes: it makes one new route
//! table, and no process starts.

use anyhow::{Result, ensure};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::process_tracker::ProcessTracker;
use fleet_cluster_tests::wait;
use fleet_proto::v1;

#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_starts_no_process_and_changes_the_routes_once() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    let mut sources = Shop::create(cluster.path())?;
    let first = app::go_live(&cluster.cli, &mut sources, "one").await?;
    let second = app::go_live(&cluster.cli, &mut sources, "two").await?;
    let traffic = app::traffic(cluster.ingresses(), 100).start();
    traffic.wait_for_requests(100).await?;

    let mut tracker = ProcessTracker::default();
    let frontends = || cluster.frontends();
    tracker.record(&frontends());
    let (mut target, mut other) = (first.clone(), second);
    wait::retry_if_paused(async || {
        let outcome = activate_and_check(&cluster, &target).await;
        // The check is retried if the test machine stalled during it. A retry switches back to the
        // other release.
        std::mem::swap(&mut target, &mut other);
        outcome
    })
    .await?;
    tracker.record(&frontends());
    let started = tracker.started();
    ensure!(started.is_empty(), "a rollback started {started:?}");

    let measured_from = std::time::Instant::now();
    traffic.next_requests(100).await?;
    tracker.record(&frontends());
    ensure!(
        tracker.started().is_empty(),
        "started afterwards: {:?}",
        tracker.started()
    );
    let history = traffic.stop_without_failures().await?;
    // Each attempt swaps the variables, so `other` is now the active release.
    let before = if other == first { "two" } else { "one" };
    ensure!(
        app::responses_from(&history.since(measured_from), before) == 0,
        "the previous release served requests"
    );
    cluster.end()
}

/// Activates a loaded release and checks the number of route tables and log entries.
async fn activate_and_check(cluster: &Cluster, release: &str) -> Result<()> {
    let api = cluster.api(0)?;
    let leader = cluster.api(cluster.leader().await?)?;
    let before = leader.status().await?;
    let response = api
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
    let wait_target = response.receipt.and_then(|receipt| receipt.wait);
    api.wait(wait_target).await?;
    let after = leader.status().await?;
    let versions = after.route_generation - before.route_generation;
    ensure!(versions == 1, "{versions} route tables for one switch");
    // The expected log entries are the command, the switch, and those that record its completion
    // (ingresses have confirmed, old release has drained).
    let entries = after.committed_index - before.committed_index;
    ensure!(entries <= 4, "{entries} log entries for a rollback");
    Ok(())
}
