//! A frontend is killed. Idempotent requests are retried on another frontend, and exactly one
//! replacement starts.

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::census::{self, Census};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::process::Role;
use fleet_cluster_tests::wait;
use fleet_cluster_tests::workload::Load;

#[tokio::test(flavor = "multi_thread")]
async fn it_is_replaced_once_and_no_request_notices() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    Shop::deploy(&cluster, "one").await?;
    // A request in flight on the victim is not retried on the last healthy frontend.
    app::limit(&cluster.cli, 3, 3).await?;
    let api = cluster.api(0)?;
    wait::until("a third frontend", async || {
        let running = cluster.frontends().len();
        let waiting = api.environment(app::APP, "prod").await?.waiting;
        ensure!(running == 4 && waiting.is_empty(), "{running}, {waiting:?}");
        Ok(())
    })
    .await?;
    let load = app::traffic(cluster.ingresses(), 100).start();
    load.more(100).await?;

    let mut census = Census::default();
    let before = cluster.frontends();
    census.take(&before);
    let victim = before.iter().next().context("a frontend runs")?.clone();
    victim.kill()?;

    wait::until("the replacement to be healthy", async || {
        census.take(&cluster.frontends());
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
    load.more(200).await?;
    census.take(&cluster.frontends());
    let started = census.started();
    ensure!(
        started.len() == 1,
        "one process was to be started: {started:?}"
    );
    load.stop_without_failures().await?;
    cluster.end()
}
