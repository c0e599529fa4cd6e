//! `fleet status`, `fleet top` and `fleet why`: through a follower, after a crash, and without a
//! leader.

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cli::{Cli, NOT_FOUND};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::wait;

const USER: &str = "deploy@ci";

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_reports_traffic_a_crash_and_a_lost_quorum() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let mut sources = Shop::create(cluster.path())?;
    let follower = (cluster.leader().await? + 1) % 3;
    let cli = cluster.cli_to(&[follower]).with_env("FLEET_USER", USER);
    app::go_live(&cli, &mut sources, "one").await?;
    let load = app::traffic(cluster.ingresses(), 20).start();
    wait::until("requests in the status", async || {
        let row = &cli.json(&["status"]).await?["environments"][0];
        ensure!(row["requests_per_second"].as_f64() > Some(0.0), "{row}");
        ensure!(row["errors_per_second"] == 0.0, "{row}");
        ensure!(row["ready"] != 0 && row["ready"] == row["desired"], "{row}");
        ensure!(row["deployed_by"] == USER, "{row}");
        Ok(())
    })
    .await?;
    load.stop().await?;
    ensure!(cli.json(&["releases"]).await?[0]["user"] == USER);
    ensure!(cli.ok(&["events"]).await?.stdout.contains(USER));
    let top = cli.ok(&["top", "--count=2", "--interval=1ms"]).await?;
    ensure!(top.stdout.matches(USER).count() == 2, "{}", top.stdout);
    cli.expect_failure(NOT_FOUND, &["nope"], &["why", "nope"])
        .await?;
    cli.expect_failure(NOT_FOUND, &["nope"], &["status", "-e", "nope"])
        .await?;

    explains_a_crash(&cluster, &cli).await?;

    for other in [(follower + 1) % 3, (follower + 2) % 3] {
        cluster.nodes[other].end()?;
    }
    wait::until("the outage in the status", async || {
        let status = cli.json(&["status"]).await?;
        ensure!(status["stale"] == true, "{status}");
        ensure!(status["problems"][0].is_object(), "{status}");
        ensure!(status["environments"][0]["app"] == app::APP, "{status}");
        Ok(())
    })
    .await?;
    cluster.end()
}

async fn explains_a_crash(cluster: &Cluster, cli: &Cli) -> Result<()> {
    let frontends = cluster.frontends();
    frontends.iter().next().context("no frontend")?.kill()?;
    let name = wait::until("the crash in `why`", async || {
        let why = cli.json(&["why", app::APP]).await?;
        let rows = why["explanations"].as_array().into_iter().flatten();
        let mut past = rows
            .filter(|row| row["current"] == false)
            .filter_map(|row| row["text"].as_str());
        let crash = past.find(|text| text.contains("SIGKILL"));
        let name = crash.and_then(|text| text.split(' ').next());
        Ok(name.with_context(|| why.to_string())?.to_owned())
    })
    .await?;
    let why = cli.ok(&["why", &name]).await?.stdout;
    // `why` lists the newest event first.
    let (_, earlier) = why.rsplit_once("SIGKILL").context(why.clone())?;
    ensure!(earlier.contains("placed on"), "{why}");
    ensure!(
        why.lines().skip(1).all(|line| line.contains(&name)),
        "{why}"
    );
    Ok(())
}
