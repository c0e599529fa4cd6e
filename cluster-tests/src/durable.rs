//! An app with a durable PostgreSQL, for scenarios, the demo and the benchmark.

pub mod bench;
mod peers;
pub mod query_bench;
pub mod restore_bench;
mod writer;

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

pub use self::writer::Writers;
use crate::{
    cluster::Cluster,
    faults::Frozen,
    images::{self, DEADLINE, Project},
    node::Node,
    process, wait,
};

const TABLE: &str = "CREATE TABLE numbers (id bigint PRIMARY KEY);";

/// The agent only has a link to the database on each node, which the writers use.
const SERVICES: &str =
    "services:\n  link: {command: sleep infinity, agent: true, resources: [main]}\n";

pub struct Database {
    pub app: Project,
}

/// The indexes of the nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Roles {
    pub primary: usize,
    pub standby: usize,
}

/// Returns the directory with the programs of the newest PostgreSQL from Debian's packages.
#[must_use]
pub fn programs() -> PathBuf {
    let root = Path::new("/usr/lib/postgresql");
    let versions = root.read_dir().into_iter().flatten().flatten();
    let all = versions.map(|it| it.path().join("bin"));
    let newest = all.filter(|it| it.join("postgres").exists()).max();
    newest.unwrap_or_else(|| root.join("bin"))
}

pub fn check_machine() -> Result<()> {
    images::check_machine()?;
    ensure!(programs().exists(), "postgresql is not installed");
    Ok(())
}

impl Database {
    /// Deploys the resource `main`, with the YAML `keys` beside its type and the table `numbers`.
    pub async fn deploy(cluster: &Cluster, keys: &str) -> Result<Self> {
        let app = Project::create(cluster, "ledger").await?;
        app.write(
            "fleet.yml",
            &format!("resources:\n  main: {{type: postgres, {keys}}}\n{SERVICES}"),
        )?;
        app.deploy().await?;
        let database = Self { app };
        database.sql(TABLE).await?;
        Ok(database)
    }

    /// Returns the rows without a header.
    pub async fn sql(&self, text: &str) -> Result<String> {
        self.sql_in("prod", text).await
    }

    pub async fn sql_in(&self, environment: &str, text: &str) -> Result<String> {
        let file = self.app.dir.with_extension("sql");
        std::fs::write(&file, format!("\\set QUIET on\n\\a\n\\t\n{text}"))?;
        let cli = self.app.cli.with_stdin(&file);
        Ok(cli
            .ok(&["resources", "console", "main", "-e", environment])
            .await?
            .stdout
            .trim()
            .to_owned())
    }

    pub async fn info(&self) -> Result<Value> {
        self.app.cli.json(&["resources", "info", "main"]).await
    }

    /// Waits until the output of `resources info` meets a condition, and returns it.
    pub async fn until(&self, what: &str, holds: impl Fn(&Value) -> bool) -> Result<Value> {
        wait::until_within(what, DEADLINE, async || {
            let info = self.info().await?;
            ensure!(holds(&info), "{info}");
            Ok(info)
        })
        .await
    }

    pub async fn until_protected(&self, cluster: &Cluster) -> Result<Roles> {
        // With a lag, the primary has reported to this leader that the standby is connected.
        let is_protected = |it: &Value| {
            it["replication"]["protected"] == true && it["replication"]["lag_bytes"].is_u64()
        };
        let info = self.until("a protected database", is_protected).await?;
        let index =
            |role: &str| cluster.index_of(info["replication"][role].as_str().context("no node")?);
        Ok(Roles {
            primary: index("primary")?,
            standby: index("standby")?,
        })
    }

    /// Starts one writer on each node.
    pub fn writers(cluster: &Cluster) -> Writers {
        Writers::start(cluster.nodes.iter().enumerate().map(|(index, node)| {
            let (dir, host) = (
                node.dir.clone(),
                cluster
                    .lan()
                    .and_then(|lan| lan.lan_host(index).cloned())
                    .ok(),
            );
            move || {
                let psql = programs().join("psql");
                let mut command = host
                    .as_ref()
                    .map_or_else(|| Command::new(&psql), |it| it.command(&psql));
                command.arg(url(&dir)?);
                Some(command)
            }
        }))
    }

    /// Returns the number of rows that were acknowledged so far, if the database has them all.
    pub async fn check(&self, writers: &Writers) -> Result<usize> {
        let acknowledged = writers.acknowledged();
        let rows = wait::until("the rows", async || {
            self.sql("SELECT id FROM numbers ORDER BY id;").await
        })
        .await?;
        let stored = rows
            .lines()
            .map(str::parse)
            .collect::<Result<Vec<u64>, _>>()?;
        let lost = Vec::from_iter(
            acknowledged
                .iter()
                .filter(|id| stored.binary_search(id).is_err()),
        );
        ensure!(lost.is_empty(), "acknowledged rows are lost: {lost:?}");
        ensure!(!acknowledged.is_empty(), "no row was acknowledged");
        Ok(acknowledged.len())
    }
}

/// Returns the URL that the agent on a node has.
fn url(node_dir: &Path) -> Option<String> {
    process::of_node(node_dir).iter().rev().find_map(|it| {
        it.variable("MAIN_URL")
            .filter(|url| !url.contains("@resource-"))
    })
}

/// Stops all processes of a node, also those in containers, as if its machine were suspended.
pub fn pause(node: &Node) -> Result<Vec<Frozen>> {
    let members = node
        .cgroups()?
        .into_iter()
        .flat_map(|it| process::in_cgroup(&it));
    let all = std::collections::BTreeSet::from_iter(members.chain(node.processes()));
    // Some end meanwhile.
    Ok(all.into_iter().flat_map(Frozen::new).collect())
}

/// Kills all processes of a node. None of them can report the end of another.
pub async fn kill(node: &Node) -> Result<()> {
    let paused = pause(node)?;
    for frozen in &paused {
        drop(frozen.process.kill());
    }
    crate::faults::power_off(node).await
}
