//! PostgreSQL with a standby and an archive, under a writer of numbered rows on each node.

mod accidents;
mod archive;
mod faults;
mod hung_disks;
mod versions;

use anyhow::{Result, ensure};
use fleet_cluster_tests::{
    cluster::Cluster,
    durable::{self, Database},
    images::Registry,
    wait,
};

use super::isolated;

const IMAGE: &str = "postgres:15";
const DURABLE: &str = "options: {version: 15, durable: true}";

async fn start(nodes: usize, keys: &str) -> Result<(Cluster, Registry, Database)> {
    let cluster = Cluster::start(nodes).await?;
    let registry = Registry::start_mirror(&cluster, IMAGE).await?;
    let database = Database::deploy(&cluster, keys).await?;
    Ok((cluster, registry, database))
}

#[test]
#[ignore = "long"]
fn an_existing_database_gets_a_standby_and_switches_over() -> Result<()> {
    isolated(IMAGE, async {
        let (mut cluster, registry, mut database) = start(1, "options: {version: 15}").await?;
        let app = &database.app;
        let writers = Database::writers(&cluster);
        writers.progress(0, 10).await?;
        app.replace("fleet.yml", "15}", "15, durable: true}")?;
        let output = app.cli.ok(&["deploy"]).await?;
        ensure!(
            output
                .stderr
                .contains("main is not highly available: its standby needs a second worker"),
            "{output}"
        );
        let process = database.info().await?["process"].clone();
        cluster.join_one().await?;
        cluster.join_one().await?;
        let first = database.until_protected(&cluster).await?;
        ensure!(
            database.info().await?["process"] == process,
            "it has restarted twice"
        );

        registry.add_base("postgres:15.1")?;
        app.replace("fleet.yml", "15,", "15.1,")?;
        app.deploy().await?;
        let second = database.until_protected(&cluster).await?;
        ensure!((second.primary, second.standby) == (first.standby, first.primary));
        let processes = app.cli.line("ps").await?;
        ensure!(
            processes.matches("postgres:15.1").count() == 2,
            "{processes}"
        );

        app.cli
            .ok(&[
                "node",
                "drain",
                &cluster.nodes[second.primary].name,
                "--wait",
            ])
            .await?;
        let third = database.until_protected(&cluster).await?;
        ensure!(third.primary == second.standby && third.standby != second.primary);

        database
            .sql("ALTER SYSTEM SET synchronous_standby_names = ''; SELECT pg_reload_conf();")
            .await?;
        let is_named = |it: &serde_json::Value| {
            it["replication"]["reason"]
                .to_string()
                .contains("synchronous_standby_names")
        };
        ensure!(
            database
                .until("the override to be reported", is_named)
                .await?["copies"]
                == 1
        );
        database
            .sql("ALTER SYSTEM RESET ALL; SELECT pg_reload_conf();")
            .await?;
        database.until_protected(&cluster).await?;

        database.app.cli = cluster
            .cli_to(&[third.standby])
            .with_env("FLEET_APP", "ledger");
        let leaving = cluster.cli_on(&cluster.nodes[third.primary]);
        leaving.line("node leave --no-confirm").await?;
        ensure!(database.info().await?["node"] == cluster.nodes[third.standby].name);
        Database::writers(&cluster)
            .progress(third.standby, 10)
            .await?;
        database.check(&writers).await?;
        cluster.end()
    })
}

#[test]
#[ignore = "long"]
fn changed_limits_and_a_failing_version_keep_the_data() -> Result<()> {
    isolated(IMAGE, async {
        let (cluster, _registry, database) = start(
            3,
            "options: {version: 15, durable: true, storage: 1, settings: {max_connections: 100}}",
        )
        .await?;
        let (app, writers) = (&database.app, Database::writers(&cluster));
        database.until_protected(&cluster).await?;
        for (old, new) in [("100", "150"), ("150", "30"), ("storage: 1", "storage: 2")] {
            app.replace("fleet.yml", old, new)?;
            app.deploy().await?;
            database.until_protected(&cluster).await?;
            writers.progress(0, 100).await?;
        }
        // Less free space leaves less of it to the slots.
        let limit = async || database.sql("SHOW max_slot_wal_keep_size;").await;
        ensure!(limit().await? == "512MB");
        database
            .sql("COPY (SELECT WHERE false) TO PROGRAM 'fallocate -l 1100000000 filler';")
            .await?;
        wait::until_true("a lower limit", async || {
            limit().await.is_ok_and(|it| it == "256MB")
        })
        .await?;
        database
            .sql("COPY (SELECT WHERE false) TO PROGRAM 'rm filler';")
            .await?;

        app.replace("fleet.yml", "30", "many")?;
        app.cli
            .expect_failure(1, &["main failed"], &["deploy"])
            .await?;
        database.until_protected(&cluster).await?;
        app.cli.line("resources switchover main").await?;
        app.replace("fleet.yml", "many", "30")?;
        app.replace("fleet.yml", "durable: true", "durable: false")?;
        app.deploy().await?;
        ensure!(!app.cli.line("volumes").await?.contains("standby"));
        writers.progress(0, 10).await?;
        database.check(&writers).await?;
        cluster.end()
    })
}

#[test]
#[ignore = "long"]
fn an_outdated_standby_takes_over_only_by_force() -> Result<()> {
    isolated(IMAGE, async {
        let mut cluster = Cluster::start_configured(3, "resource_packages = \"postgres\"").await?;
        let database = Database::deploy(&cluster, DURABLE).await?;
        let cli = &database.app.cli;
        database.until_protected(&cluster).await?;
        let output = cli.ok(&["resources", "switchover", "main"]).await?;
        ensure!(output.stderr.contains("still open after 2 s are closed"));
        let roles = database.until_protected(&cluster).await?;
        ensure!(
            !cli.line("events").await?.contains("discards its standby"),
            "pg_rewind has failed"
        );
        database.sql("INSERT INTO numbers VALUES (1);").await?;
        durable::kill(&cluster.nodes[roles.standby]).await?;
        database
            .until("the primary to continue alone", |it| it["copies"] == 1)
            .await?;
        database.sql("INSERT INTO numbers VALUES (2);").await?;
        durable::kill(&cluster.nodes[roles.primary]).await?;
        cluster.nodes[roles.standby].start().await?;
        database
            .until("the primary to be lost", |it| it["status"] == "lost")
            .await?;
        cli.expect_failure(
            3,
            &["may lack the commits since", "--force"],
            &["resources", "switchover", "main"],
        )
        .await?;
        cli.line("resources switchover main --force").await?;
        ensure!(database.sql("SELECT sum(id) FROM numbers;").await? == "1");

        cluster.nodes[roles.primary].start().await?;
        database.until_protected(&cluster).await?;
        let id = cli.json(&["kept"]).await?[0]["id"].to_string();
        cli.ok(&["kept", "restore", &id, "--to", "rescue", "--wait"])
            .await?;
        ensure!(
            database
                .sql_in("rescue", "SELECT sum(id) FROM numbers;")
                .await?
                == "3"
        );
        cluster.end()
    })
}

#[test]
#[ignore = "long"]
fn a_recovered_cluster_finds_the_newer_copy() -> Result<()> {
    isolated(IMAGE, async {
        let (mut cluster, _registry, database) = start(3, DURABLE).await?;
        let roles = database.until_protected(&cluster).await?;
        // The survivor misses the switchover.
        let survivor = 3 - roles.primary - roles.standby;
        cluster.wait_for_equal_states(3).await?;
        durable::kill(&cluster.nodes[survivor]).await?;
        database.app.cli.line("resources switchover main").await?;
        database
            .until("the new standby", |it| it["copies"] == 2)
            .await?;
        database.sql("INSERT INTO numbers VALUES (7);").await?;
        for index in [roles.primary, roles.standby] {
            durable::kill(&cluster.nodes[index]).await?;
        }
        cluster.nodes[survivor].start().await?;
        let local = cluster.cli_on(&cluster.nodes[survivor]);
        local
            .retry(&["cluster", "recover", "--from", "this-node", "--no-confirm"])
            .await?;
        for index in [roles.primary, roles.standby] {
            database
                .until("the comparison", |it| {
                    it["reason"].to_string().contains("newer copy")
                })
                .await?;
            let token = cluster.token(&[]).await?;
            cluster.nodes[index].start().await?;
            let (node, cli) = (&cluster.nodes[index], cluster.cli_on(&cluster.nodes[index]));
            cli.line("node leave --force --no-confirm").await?;
            let address = cluster.nodes[survivor].api().to_string();
            cli.retry(&[
                "node", "join", &address, "--token", &token, "--name", &node.name,
            ])
            .await?;
        }
        ensure!(database.until_protected(&cluster).await?.primary == roles.standby);
        ensure!(database.sql("SELECT id FROM numbers;").await? == "7");
        cluster.end()
    })
}
