//! The steps that need containers.

use std::time::Instant;

use anyhow::{Result, ensure};
use fleet_cluster_tests::{
    cluster::Cluster,
    durable::{self, Database},
    images::{self, Project, Registry},
};

use super::{RATE, table::Table};

/// Kills the node of a durable database while each node writes to it.
pub(super) async fn database(cluster: &mut Cluster, table: &mut Table) -> Result<()> {
    const STEP: &str = "deploy a durable PostgreSQL";
    if let Err(reason) = durable::check_machine() {
        table.row(STEP, &format!("skipped: {reason}"));
        return Ok(());
    }
    let registry = Registry::start().await?;
    let image = registry.add_base("postgres:15")?;
    let database = Database::deploy(
        cluster,
        &format!("image: '{image}', options: {{durable: true}}"),
    )
    .await?;
    let roles = database.until_protected(cluster).await?;
    let [primary, standby] =
        [roles.primary, roles.standby].map(|it| cluster.nodes[it].name.clone());
    table.row(STEP, &format!("primary on {primary}, standby on {standby}"));
    let writers = Database::writers(cluster);
    writers.progress(roles.standby, 200).await?;
    let start = Instant::now();
    durable::kill(&cluster.nodes[roles.primary]).await?;
    writers.progress(roles.standby, 100).await?;
    let (pause, rows) = (
        writers.longest_pause(roles.standby, start),
        database.check(&writers).await?,
    );
    table.row(
        &format!("kill -9 all of {primary} under writes"),
        &format!("writes paused for {pause:.1?}; 0 of {rows} acknowledged rows lost"),
    );
    cluster.nodes[roles.primary].start().await?;
    let after = database.until_protected(cluster).await?;
    ensure!(
        after.standby == roles.primary,
        "{primary} is not the standby"
    );
    table.row(
        "start it again",
        &format!("{primary} is the standby, and in sync"),
    );
    Ok(())
}

/// Deploys `examples/hello`, then a change of one line under load.
pub(super) async fn dockerfile(cluster: &Cluster, table: &mut Table) -> Result<()> {
    const STEP: &str = "deploy an app with a Dockerfile";
    if let Err(reason) = images::check_machine() {
        table.row(STEP, &format!("skipped: {reason}"));
        return Ok(());
    }
    let registry = Registry::start().await?;
    let hello = Project::example(cluster, "hello").await?;
    // The Dockerfile names the local registry directly. A mirror could fall back to Docker Hub, and
    // the demo must not use the network.
    hello.replace("Dockerfile", "busybox", &registry.add_base("busybox")?)?;
    hello.deploy().await?;
    table.row(STEP, &format!("GET /: {}", hello.get("web", "/").await?));

    let before = images::layer_blobs(&cluster.nodes)?;
    let load = hello.load(RATE);
    hello.replace("index.html", "Hello", "Hello again")?;
    hello.deploy().await?;
    hello.expect_page("Hello again").await?;
    let history = load.stop_without_failures().await?;
    let mut new = images::layer_blobs(&cluster.nodes)?;
    new.retain(|name, _| !before.contains_key(name));
    let (bytes, sent) = (new.values().sum::<u64>(), history.sent());
    let observed = format!(
        "{} new layer of {bytes} bytes; 0 of {sent} requests failed",
        new.len()
    );
    table.row("change one line and deploy again", &observed);
    Ok(())
}
