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
    let mut sources = Shop::create(cluster.path())?;
    app::go_live(&cluster.cli, &mut sources, "one").await?;
    // A request in flight on the victim is not retried on the last healthy frontend.
    app::limit(&cluster.cli, 3, 3).await?;
    let api = cluster.api(0)?;
    wait::until("a third frontend", wait::GENEROUS, async || {
        let running = census::of(&cluster.dirs(), &[Role::Frontend]).len();
        let waiting = api.environment(app::APP, "prod").await?.waiting;
        ensure!(running == 4 && waiting.is_empty(), "{running}, {waiting:?}");
        Ok(())
    })
    .await?;
    let load = Load {
        host: app::host("www"),
        path: app::VERSION_PAGE.to_owned(),
        ingresses: cluster.ingresses(),
        rate: 100,
    }
    .start();
    load.more(100).await?;

    let mut census = Census::default();
    let before = census::of(&cluster.dirs(), &[Role::Frontend]);
    census.take(&before);
    let victim = before.iter().next().context("a frontend runs")?.clone();
    victim.kill()?;

    wait::until(
        "the replacement to be healthy",
        wait::GENEROUS,
        async || {
            census.take(&census::of(&cluster.dirs(), &[Role::Frontend]));
            ensure!(!victim.is_alive(), "the killed process still runs");
            let now = census::of(&cluster.dirs(), &[Role::Frontend]);
            ensure!(now.len() == before.len(), "{} frontends run", now.len());
            let description = api.environment(app::APP, "prod").await?;
            let waiting: Vec<&str> = description
                .waiting
                .iter()
                .map(|w| w.text.as_str())
                .collect();
            ensure!(waiting.is_empty(), "waits for {waiting:?}");
            Ok(())
        },
    )
    .await?;
    load.more(200).await?;
    census.take(&census::of(&cluster.dirs(), &[Role::Frontend]));
    let started = census.started();
    ensure!(
        started.len() == 1,
        "one process was to be started: {started:?}"
    );
    let history = load.stop().await?;
    ensure!(history.failed() == 0, "{history}");
    cluster.end()
}
