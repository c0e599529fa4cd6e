//! Apps that never listen, exit immediately or fail their health check. The release goes from
//! LOADING to FAILED with the app's last output, and the active release is not affected.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cli::REFUSED;
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::wait;
use fleet_proto::v1::LoadedStatus;

/// A frontend has 60 s to become healthy. The rest is a margin.
const DEADLINE: Duration = Duration::from_secs(150);

#[tokio::test(flavor = "multi_thread")]
async fn a_release_that_cannot_run_fails_with_its_last_output() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    let mut sources = Shop::deploy(&cluster, "good").await?;
    let cli = cluster.cli.in_dir(&sources.repository.dir);
    let api = cluster.api(0)?;
    let before = cluster.frontends();
    let traffic = app::traffic(cluster.ingresses(), 60).start();

    for (fault, last_line) in [
        ("exit", "exits at once because FAIL is set"),
        ("unhealthy", "listens on"),
        ("never-listen", "is not going to listen because FAIL is set"),
    ] {
        cli.ok(&["env", "set", &format!("FAIL={fault}"), "-a", app::APP])
            .await?;
        let name = sources.commit_version(fault)?;
        app::create_release(&cli, &name).await?;
        cli.ok(&["env", "prod", "load", &name, "-a", app::APP])
            .await?;
        let reason = wait::until_within(&format!("{fault} to fail"), DEADLINE, async || {
            let description = api.environment(app::APP, "prod").await?;
            let release = description.releases.into_iter();
            let release = release.into_iter().find(|release| release.name == name);
            let release = release.context("the release is not loaded")?;
            let status = release.status();
            ensure!(status == LoadedStatus::Failed, "it is {status:?}");
            Ok(release.reason)
        })
        .await?;
        ensure!(
            reason.contains(last_line),
            "{fault}: the app's last output is not in {reason:?}"
        );
        if fault == "exit" {
            ensure!(
                reason.contains("status 1"),
                "the exit status is missing: {reason:?}"
            );
        }
        cli.expect_failure(
            REFUSED,
            &[],
            &["env", "prod", "activate", &name, "-a", app::APP],
        )
        .await?;
        cli.ok(&["env", "prod", "unload", &name, "-a", app::APP, "--wait"])
            .await?;
    }

    let after = cluster.frontends();
    ensure!(
        after == before,
        "the frontends of the active release changed: {before:?}, {after:?}"
    );
    let history = traffic.stop_without_failures().await?;
    ensure!(
        app::responses_from(&history, "good") == history.sent(),
        "{:?}",
        history.bodies()
    );
    cluster.end()
}
