//! A frontend is killed. Idempotent requests are retried on another frontend, and exactly one
//! replacement starts.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::process_tracker::ProcessTracker;
use fleet_cluster_tests::wait;

#[tokio::test(flavor = "multi_thread")]
async fn the_frontend_is_replaced_once_and_no_request_fails() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    Shop::deploy(&cluster, "one").await?;
    // Uses three frontends. With two, a request in flight on the killed one would fail: the ingress
    // does not retry such a request when only one healthy frontend is left.
    app::set_limits(&cluster.cli, 3, 3).await?;
    let api = cluster.api(0)?;
    let load = app::traffic(cluster.ingresses(), 100).start();
    // A healthy frontend is not yet in the routes of every ingress.
    let pids = wait::until("each ingress to use three frontends", async || {
        let recent = load.next_requests(100).await?;
        let served = recent.exchanges.iter().filter_map(|it| {
            let page: serde_json::Value = serde_json::from_str(it.body()?).ok()?;
            Some((it.ingress, page["pid"].as_i64()?))
        });
        let served = BTreeSet::from_iter(served);
        ensure!(served.len() == 3 * 3, "{served:?}");
        Ok(BTreeSet::from_iter(served.into_iter().map(|(_, pid)| pid)))
    })
    .await?;

    let mut tracker = ProcessTracker::default();
    let before = cluster.frontends();
    tracker.record(&before);
    let victim = before.iter().find(|it| pids.contains(&it.pid.into()));
    let victim = victim.context("no frontend of www runs")?.clone();
    victim.kill()?;

    wait::until("the replacement to be healthy", async || {
        tracker.record(&cluster.frontends());
        ensure!(!victim.is_alive(), "the killed process still runs");
        let now = cluster.frontends();
        ensure!(now.len() == before.len(), "{} frontends run", now.len());
        let description = api.environment(app::APP, "prod").await?;
        let waiting: Vec<&str> = description
            .waiting
            .iter()
            .map(|w| w.text.as_str())
            .collect();
        ensure!(waiting.is_empty(), "waits for {waiting:?}");
        Ok(())
    })
    .await?;
    load.wait_for_requests(200).await?;
    tracker.record(&cluster.frontends());
    let started = tracker.started();
    ensure!(started.len() == 1, "expected one new process: {started:?}");
    load.stop_without_failures().await?;
    cluster.end()
}
