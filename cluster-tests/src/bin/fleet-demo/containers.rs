//! The steps that need containers.

use std::time::Instant;

use anyhow::{Result, ensure};
use fleet_cluster_tests::{
    cluster::Cluster,
    durable::{self, Database},
    images::{self, Project, Registry},
    ledger::{Ledger, Outcome},
};

use super::table::Table;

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

/// Prints the orders whose job is done. Fails while jobs are queued.
const DONE_ORDERS: &str = "import store
assert store.queue.llen('jobs') == 0
for order, in store.sql('SELECT id FROM orders WHERE worker IS NOT NULL'): print(order)";

/// Deploys `examples/orders`, then a change of one line under load.
pub(super) async fn orders(cluster: &Cluster, table: &mut Table) -> Result<()> {
    const STEP: &str = "deploy an app with a Dockerfile";
    if let Err(reason) = images::check_machine() {
        table.row(STEP, &format!("skipped: {reason}"));
        return Ok(());
    }
    let registry = Registry::start().await?;
    let app = Project::example(cluster, "orders").await?;
    // The app names the local registry directly. A mirror could fall back to Docker Hub, and the
    // demo must not use the network.
    let python = "python:3.11";
    app.replace("Dockerfile", python, &registry.add_base(python)?)?;
    for (engine, tag) in [("postgres", "15"), ("redis", "7.2")] {
        let image = registry.add_base(&format!("{engine}:{tag}"))?;
        let key = format!("type: {engine}");
        app.replace("fleet.yml", &key, &format!("{key}\n    image: '{image}'"))?;
    }
    app.deploy().await?;
    table.row(STEP, "web, internal API, queue worker, PostgreSQL, Redis");

    let mut ledger = Ledger::new("prod");
    ledger.route_to(cluster.ingresses());
    ledger.start(app.host("web"));
    ledger.until_ended(3).await?;
    app.write("VERSION", "2")?;
    app.deploy().await?;
    ledger.until_ended(3).await?;
    ledger.stop().await?;

    let exec = ["exec", "worker", "--", "python3", "-c", DONE_ORDERS];
    let done = app.cli.retry(&exec).await?.stdout;
    let mut orders = ledger.entries();
    let sent = orders.len();
    orders.retain(|it| it.outcome == Outcome::Acknowledged);
    let (jobs, failed) = (orders.len(), sent - orders.len());
    orders.retain(|it| !done.lines().any(|id| id == it.id));
    let lost = orders.len();
    let result = format!("{failed} of {sent} requests failed; {lost} of {jobs} jobs lost");
    table.row("change one line and deploy under load", &result);
    ensure!(failed == 0 && lost == 0, "{result}");
    Ok(())
}
