//! The steps that need containers.

use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::{
    cluster::Cluster,
    durable::{self, Database},
    images::{self, Project, Registry},
    ledger::{Ledger, Outcome},
    wait,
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
pub(super) async fn orders(cluster: &mut Cluster, table: &mut Table) -> Result<()> {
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
    Box::pin(lose_node(cluster, &app, table)).await
}

/// Protects the cluster, and kills the node with the volume of the app under load.
async fn lose_node(cluster: &mut Cluster, app: &Project, table: &mut Table) -> Result<()> {
    app.cli.line("cluster protect --yes").await?;
    table.row("fleet cluster protect", "the cluster survives any one node");
    let described = cluster.api(0)?.environment("orders", "prod").await?;
    let name = described.volumes.first().context("no volume")?.node.clone();
    let victim = cluster.index_of(&name)?;
    let mut ledger = Ledger::new("later");
    ledger.route_to(vec![cluster.nodes[(victim + 1) % 3].http()]);
    ledger.start(app.host("web"));
    ledger.until_acknowledged(20).await?;
    let start = Instant::now();
    durable::kill(&cluster.nodes[victim]).await?;
    let exec = |code| ["exec", "worker", "--", "python3", "-c", code];
    let api = cluster.api((victim + 1) % 3)?;
    wait::until_within("the fail-over", images::DEADLINE, async || {
        let described = api.environment("orders", "prod").await?;
        ensure!(described.volumes.iter().all(|it| it.node != name));
        app.cli.ok(&exec("import store; store.queue.ping()")).await
    })
    .await?;
    let took = start.elapsed();
    ledger.until_acknowledged(3).await?;
    ledger.stop().await?;
    let files = app.cli.retry(&exec(RECEIPTS)).await?.stdout;
    let mut orders = ledger.entries();
    orders.retain(|it| it.outcome == Outcome::Acknowledged);
    let count = orders.len();
    orders.retain(|it| !files.lines().any(|id| id == it.id));
    let span = orders
        .iter()
        .map(|it| start.saturating_duration_since(it.sent))
        .max()
        .unwrap_or_default();
    let result = format!(
        "the worker runs again after {took:.0?}; {} of {count} receipts, from the last {span:.0?}, are missing",
        orders.len()
    );
    table.row(&format!("kill -9 all of {name}, with the volume"), &result);
    ensure!(span.as_secs() < 60, "{result}");

    cluster.nodes[victim].start().await?;
    cluster.wait_until_ready().await?;
    app.cli.line("cluster protect").await?;
    table.row("start it again", "protected again; its old data is kept");
    Ok(())
}

/// Prints the orders that have a receipt. Fails while jobs are queued.
const RECEIPTS: &str = "import os, store
assert store.queue.llen('jobs') == 0
print('\\n'.join(os.listdir('/receipts')))";
