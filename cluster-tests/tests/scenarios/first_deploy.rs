//! The first `fleet deploy` of an app on a terminal, and `fleet test`.

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};
use fleet_cluster_tests::cli::{Cli, USAGE};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::terminal::Terminal;
use fleet_cluster_tests::wait;

/// The first test empties a volume, as a test suite empties its database.
const SHOP: &str = "
services:
  web:
    command: sleep 600
    singleton: true
    volumes: [/data]
    test: cat $FLEET_MOUNT_DATA/orders && rm $FLEET_MOUNT_DATA/orders
  worker:
    command: sleep 600
    scale: 0
    test: [sh, check.sh]
";
const BLOG: &str = "services: {blog: {command: sleep 600, scale: 1}}";
const READ_ORDERS: [&str; 3] = ["run", "web", "cat $FLEET_MOUNT_DATA/orders"];

#[tokio::test(flavor = "multi_thread")]
async fn new_apps_are_created_on_request_and_tested_in_a_copy() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let directory = cluster.path().join("shop");
    let cli = deploy_new_app(&cluster, &directory, SHOP).await?;
    // This directory names no app, and must not replace the only one.
    let blog = deploy_new_app(&cluster, &cluster.path().join("blog"), BLOG).await?;
    blog.expect_failure(USAGE, &["no service has a test"], &["test"])
        .await?;

    cli.ok(&["run", "web", "echo 3 orders > $FLEET_MOUNT_DATA/orders"])
        .await?;
    let releases = cli.json(&["releases"]).await?;
    fs::write(directory.join("check.sh"), "echo checked $SERVICE")?;
    let passed = cli.ok(&["test"]).await?;
    let end = "3 orders\nRunning sh check.sh on worker\nchecked worker\nOK\n";
    ensure!(passed.stdout.ends_with(end), "{passed}");

    fs::write(directory.join("check.sh"), "exit 5")?;
    let errors = ["3 orders", "the test of worker failed with exit code 5"];
    let failed = cli.expect_failure(1, &errors, &["test", "-o", "json"]);
    let failed = failed.await?.json()?;
    let codes = [0, 1].map(|index| &failed["tests"][index]["exit_code"]);
    ensure!(failed["ok"] == false && codes == [0, 5], "{failed}");

    ensure!(cli.ok(&READ_ORDERS).await?.stdout == "3 orders\n");
    ensure!(cli.json(&["releases"]).await? == releases);
    wait::until("the copies are deleted", async || {
        let environments = cli.ok(&["env", "list"]).await?;
        ensure!(!environments.stdout.contains("rehearsal"), "{environments}");
        Ok(())
    })
    .await?;

    // The active release has no check.sh.
    let in_place = ["test", "--release", "active", "--in-place"];
    let expected = ["can change or delete the data", "the test of worker failed"];
    cli.expect_failure(1, &expected, &in_place).await?;
    cli.expect_failure(1, &["orders"], &READ_ORDERS).await?;
    Ok(())
}

async fn deploy_new_app(cluster: &Cluster, directory: &Path, manifest: &str) -> Result<Cli> {
    fs::create_dir(directory)?;
    fs::write(directory.join("fleet.yml"), manifest)?;
    let cli = cluster.cli.in_dir(directory);
    let script = cli.run(&["deploy"]).await?;
    ensure!(script.code != 0, "{script}");
    let mut terminal = Terminal::spawn(cli.command(&["deploy"])?, 24, 120)?;
    terminal.expect("and deploy? [y/N]").await?;
    terminal.type_line("y")?;
    terminal.expect("Promoting").await?;
    ensure!(terminal.exit_code().await? == Some(0));
    Ok(cli)
}
