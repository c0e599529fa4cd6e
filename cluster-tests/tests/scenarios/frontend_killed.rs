//! A frontend is killed. Idempotent requests are retried on another frontend, and exactly one
//! replacement starts.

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
    wait::until("a third frontend", async || {
        let running = cluster.frontends().len();
        // What the environment still waits for, such as a frontend that is not healthy yet.
        let waiting = api.environment(app::APP, "prod").await?.waiting;
        // Three frontends of `www` and one of `admin`.
        ensure!(running == 4 && waiting.is_empty(), "{running}, {waiting:?}");
        Ok(())
    })
    .await?;
    let load = app::traffic(cluster.ingresses(), 100).start();
    load.wait_for_requests(100).await?;

    let mut tracker = ProcessTracker::default();
    let before = cluster.frontends();
    tracker.record(&before);
    let victim = before.iter().next().context("no frontend runs")?.clone();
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
