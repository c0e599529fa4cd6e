//! The work of the control plane follows what has changed, and not the size of the cluster.

use anyhow::{Result, ensure};
use fleet_cluster_tests::{
    images::{self, Project},
    scale::{FRONTENDS_PER_APP, LargeCluster},
    scheduler_bench::Fleet,
    wait,
};

const WORKERS: usize = 30;
const INGRESSES: usize = WORKERS / 10;
const APPS: usize = 40;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn nodes_receive_only_what_has_changed_for_them() -> Result<()> {
    let mut large = LargeCluster::start(WORKERS).await?;
    large.stop_rebalancing().await?;
    let alone = large.deploy_small().await?;
    let (requests, before) = (large.create_apps(APPS, false).await?, large.quiet().await?);
    large.promote(requests).await?;
    let (after, frontends) = (large.quiet().await?, APPS * FRONTENDS_PER_APP);
    assert_eq!(after.started - before.started, frontends);
    let orders = after.orders - before.orders;
    assert!(
        orders.messages <= frontends && orders.bytes < 500 * frontends,
        "{orders:?}"
    );

    for deploy in [alone, large.deploy_small().await?] {
        // Two frontends start, and two stop and are removed.
        assert!(
            (2..=6).contains(&deploy.orders.messages) && deploy.orders.bytes < 3_000,
            "{deploy:?}"
        );
        assert!(
            deploy.routes.messages <= 12 * INGRESSES
                && deploy.routes.bytes < 1_000 * deploy.routes.messages,
            "{deploy:?}"
        );
        // Each control node tells at most four workers of at most four changes.
        assert!(
            deploy.gateway_tables.messages <= 48 && deploy.gateway_tables.bytes < 48 * 50,
            "{deploy:?}"
        );
        assert_eq!(deploy.log_settings.messages, 0);
    }

    Project::create(&large.cluster, "another").await?;
    let settings = wait::until("the log settings of the new app", async || {
        let settings = large.counts()?.log_settings - after.log_settings;
        ensure!(settings.messages == WORKERS, "{settings:?}");
        Ok(settings)
    });
    assert!(settings.await?.bytes < 100 * WORKERS);

    large.kill_leader().await?;
    let (replaced, _) = large.lose_zone().await?;
    assert!(replaced.abs_diff(frontends / 3) <= APPS, "{replaced}");
    large.end()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn workers_fetch_from_each_other_unless_the_copies_are_damaged() -> Result<()> {
    const SIZE: usize = 1 << 20;
    let fleet = Fleet::start(7).await?;
    let project = &fleet.project;
    std::fs::write(
        project.dir.join("data"),
        Vec::from_iter(rand::random_iter::<u8>().take(SIZE)),
    )?;
    project.write(
        "fleet.yml",
        "services: {web: {command: [/bin/sleep, '3600'], scale: 6}}",
    )?;
    project.deploy().await?;
    let sent = fleet.sent_bytes().await?;
    assert!((1..=3).contains(&(sent / SIZE)), "{sent}");

    let offered = Vec::from_iter(
        fleet
            .cluster
            .dirs()
            .iter()
            .flat_map(|it| images::entries(&it.join("worker/offered"))),
    );
    assert_eq!(offered.len(), 6);
    for path in offered {
        std::fs::remove_file(&path)?;
        std::fs::write(path, vec![0; SIZE])?;
    }
    project.scale(7).await?;
    assert_eq!((fleet.sent_bytes().await? - sent) / SIZE, 1);
    fleet.end()
}
