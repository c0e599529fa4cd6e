//! `fleet env prod activate` is killed at different moments. A rollout that has begun still ends,
//! and no request fails.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::wait;

#[tokio::test(flavor = "multi_thread")]
async fn an_activation_continues_without_the_command_line() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    let mut sources = Shop::create(cluster.path())?;
    let first = app::go_live(&cluster.cli, &mut sources, "one").await?;
    let second = app::go_live(&cluster.cli, &mut sources, "two").await?;
    let load = app::traffic(cluster.ingresses(), 100).start();
    let api = cluster.api(0)?;

    // Each iteration kills the command later: before it connects, while it waits, or after the
    // response.
    for iteration in 0..12_u32 {
        let target = if iteration % 2 == 0 { &first } else { &second };
        let mut command =
            cluster
                .cli
                .spawn(&["env", "prod", "activate", target, "-a", app::APP, "--wait"])?;
        let kill_delay = Duration::from_millis(u64::from(iteration) * 8);
        // It is killed unless it has exited by then.
        if tokio::time::timeout(kill_delay, command.wait())
            .await
            .is_err()
        {
            command.kill().await?;
        }
        let description = wait::until("the rollout to end", async || {
            let description = api.environment(app::APP, "prod").await?;
            let phase = description.rollout.as_ref().map(|rollout| rollout.phase());
            ensure!(phase.is_none(), "it is in {phase:?}");
            Ok(description)
        })
        .await?;
        let active = description
            .environment
            .context("no environment")?
            .active_release;
        ensure!(active == first || active == second, "{active} is active");
    }
    // The environment accepts another command after the last kill. This retries, because the
    // rollout of the killed command may have started only now.
    wait::until("an activation to succeed", async || {
        let now = api.environment(app::APP, "prod").await?.environment;
        let active = now.context("no environment")?.active_release;
        let other = if active == first { &second } else { &first };
        app::activate(&cluster.cli, other).await
    })
    .await?;
    load.stop_without_failures().await?;
    cluster.wait_for_equal_states(3).await?;
    cluster.end()
}
