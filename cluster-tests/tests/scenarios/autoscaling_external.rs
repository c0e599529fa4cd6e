//! Services scale by external metrics: a number that an HTTP path returns or that a command prints.
//! One service takes its maximum count from a variable.

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::wait;

const MANIFEST: &str = r#"
services:
  www:
    command: exec /usr/bin/python3 -I -B -m http.server "$PORT"
    port: 8000
    scale: {count: 1-9, targets: {external: [{url: /length, averageValue: 100}]}}
  mail:
    command: sleep infinity
    scale: {count: "1-${MAX}", targets: {external: [{command: cat length, averageValue: 10}]}}
  broken:
    command: sleep infinity
    scale: {count: 1-9, targets: {external: [{command: exit 3, averageValue: 1}]}}
"#;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn counts_follow_external_metrics() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let mut shop = Shop::create(cluster.path())?;
    shop.repository.write("fleet.yml", MANIFEST)?;
    shop.repository.write("length", "250\r\n")?;
    shop.commit_version("one")?;
    let cli = cluster.cli.in_dir(&shop.repository.dir);
    cli.ok(&["apps", "create", app::APP]).await?;
    cli.ok(&["env", "set", "MAX=2"]).await?;
    cli.ok(&["deploy"]).await?;

    let api = cluster.api(0)?;
    wait::until("the counts to follow the metrics", async || {
        let releases = api.autoscaling(app::APP, "prod").await?.releases;
        let services = &releases.first().context("no release")?.services;
        let counts: Vec<_> = services.iter().map(|s| (&*s.name, s.ready)).collect();
        ensure!(
            counts == [("broken", 1), ("mail", 2), ("www", 3)],
            "{services:#?}"
        );
        // `next` is a sentence about the autoscaler's next action, here for `broken`.
        let next = &services[0].next;
        ensure!(next.contains("the command exited with status 3"), "{next}");
        Ok(())
    })
    .await?;
    cluster.end()
}
