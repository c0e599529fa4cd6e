//! A database keeps every acknowledged row when it is killed, when all processes of its node are
//! killed, and in a power cut. When its node is lost, one command restores the last snapshot.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::cli::Cli;
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::disk::Disk;
use fleet_cluster_tests::images::{DEADLINE, Framework, Site};
use fleet_cluster_tests::node::Node;
use fleet_cluster_tests::{faults, process, wait};
use serde_json::Value;

use super::isolated_with_databases;

const APP: Framework = Framework::DJANGO;

/// The number of rows that must be acknowledged before and after each fault.
const ROWS: usize = 20;

#[test]
#[ignore = "long"]
fn a_database_survives_crashes_and_is_restored_after_the_loss_of_its_node() -> Result<()> {
    isolated_with_databases(APP, async {
        let mut disks = Vec::new();
        let mut cluster = Cluster::start_prepared(3, |directory| {
            disks.push(Disk::mount_new(directory, "8G")?);
            Ok(())
        })
        .await?;
        let result = scenario(&mut cluster, &disks).await;
        // The directory of the cluster cannot be removed while it has mount points.
        cluster.nodes.iter_mut().try_for_each(Node::end)?;
        result?;
        drop(disks);
        cluster.end()
    })
}

async fn scenario(cluster: &mut Cluster, disks: &[Disk]) -> Result<()> {
    let cli = APP.deploy(cluster).await?.cli;
    cli.ok(&["snapshot", "schedule", "OFF"]).await?;
    let described = database(&cli).await?;
    let index = cluster.index_of(described["node"].as_str().unwrap_or_default())?;
    let site = APP.site(cluster.nodes[(index + 1) % 3].http(), "prod");
    let (node, mut rows) = (&mut cluster.nodes[index], Rows::new(&site));

    rows.write_during("kill -9 of the database", kill_postgres(node))
        .await?;
    rows.write_during("kill -9 of its node", async {
        faults::power_off(node).await?;
        node.start().await
    })
    .await?;
    rows.write_during("power cut of its node", async {
        faults::cut_power(node, &disks[index]).await?;
        node.start().await
    })
    .await?;

    cluster.wait_until_ready().await?;
    site.post("/visits", "").await?;
    cli.ok(&["snapshot", "create", "prod", "--name", "last"])
        .await?;
    let too_late = "after the snapshot".to_owned();
    site.post("/notes", &too_late).await?;
    rows.acknowledged.push(too_late.clone());
    cluster.kill_permanently(index)?;
    restore_lost_database(&cli, &described["node"]).await?;
    let lost = rows.lost().await?;
    ensure!(lost == [too_late], "lost with the node: {lost:?}");
    site.expect("/visits", "1").await?;
    site.post("/notes", "after the restore").await
}

/// Removes the node, and runs the command that `env describe` then suggests.
async fn restore_lost_database(cli: &Cli, lost_node: &Value) -> Result<()> {
    let lost = wait::until_within("the database to be lost", DEADLINE, async || {
        let database = database(cli).await?;
        ensure!(database["status"] == "lost", "{database}");
        Ok(database)
    })
    .await?;
    let name = lost_node.as_str().context("no node")?;
    cli.ok(&["node", "remove", name, "--force", "--no-confirm"])
        .await?;
    let text = cli.ok(&["env", "describe", "prod"]).await?.stdout;
    let command = text.lines().find_map(|line| line.strip_prefix("  fleet "));
    let command = command.with_context(|| format!("no command is suggested:\n{text}"))?;
    let words: Vec<_> = command.split(' ').chain(["--no-confirm"]).collect();
    cli.ok(&words).await?;

    let restored = database(cli).await?;
    // `missing_from` is the time from which writes were lost: that of the restored snapshot.
    let (before, after) = (&lost["snapshots"], &restored["snapshots"]);
    ensure!(
        restored["status"] == "running"
            && restored["node"] != *lost_node
            && after["restored_from"] == "last"
            && after["missing_from"].is_string()
            && after["missing_from"] == before["last_taken"],
        "{lost}\nbecame\n{restored}"
    );
    Ok(())
}

/// Returns the description of the resource `database`.
async fn database(cli: &Cli) -> Result<Value> {
    let environment = cli.json(&["env", "describe", "prod"]).await?;
    let mut resources = environment["resources"].as_array().into_iter().flatten();
    let found = resources.find(|resource| resource["name"] == "database");
    found
        .cloned()
        .with_context(|| format!("no database in {environment}"))
}

async fn kill_postgres(node: &Node) -> Result<()> {
    let groups = node.cgroups()?;
    let processes = groups.iter().flat_map(|group| process::in_cgroup(group));
    let servers: BTreeSet<_> = processes
        .filter(|p| {
            p.argv
                .first()
                .is_some_and(|name| name.ends_with("postgres"))
        })
        .collect();
    ensure!(
        !servers.is_empty(),
        "postgres does not run on {}",
        node.name
    );
    for server in &servers {
        // A short-lived child of the server may have exited already.
        drop(server.kill());
        faults::wait_for_exit(server).await?;
    }
    Ok(())
}

/// Inserts rows through the app, and records those that it has acknowledged.
struct Rows<'a> {
    site: &'a Site,
    attempts: usize,
    acknowledged: Vec<String>,
}

impl<'a> Rows<'a> {
    fn new(site: &'a Site) -> Self {
        Self {
            site,
            attempts: 0,
            acknowledged: Vec::new(),
        }
    }

    /// Writes before, during and after a fault, and then looks for every acknowledged row.
    async fn write_during(
        &mut self,
        name: &str,
        fault: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        let acknowledged = RefCell::new(&mut self.acknowledged);
        let write = wait::until_within("the end of the fault", DEADLINE * 3, async || {
            loop {
                self.attempts += 1;
                let row = format!("row-{}", self.attempts);
                self.site.post("/notes", &row).await?;
                acknowledged.borrow_mut().push(row);
            }
        });
        let more_rows = async || {
            let goal = acknowledged.borrow().len() + ROWS;
            wait::until_within("acknowledged writes", DEADLINE, async || {
                ensure!(acknowledged.borrow().len() >= goal, "too few");
                Ok(())
            })
            .await
        };
        let inject = async {
            more_rows().await?;
            let began = Instant::now();
            fault.await?;
            more_rows().await?;
            faults::print_recovery(name, began);
            Ok(())
        };
        let result: Result<()> = tokio::select! {
            result = write => result,
            result = inject => result,
        };
        result.context(name.to_owned())?;
        let lost = self.lost().await?;
        ensure!(lost.is_empty(), "lost in the {name}: {lost:?}");
        Ok(())
    }

    /// Returns the acknowledged rows that the database does not have.
    async fn lost(&self) -> Result<Vec<String>> {
        let stored = self.site.get("/notes").await?;
        let stored: BTreeSet<_> = stored.lines().collect();
        let mut lost = self.acknowledged.clone();
        lost.retain(|row| !stored.contains(row.as_str()));
        Ok(lost)
    }
}
