//! Major upgrades, Valkey and caches. Only `--long` makes the images of other versions.

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::{
    cluster::Cluster,
    durable::{self, Database},
    images::{self, Project, Registry},
    long_run, wait,
};

use super::{DURABLE, IMAGE, isolated, start};

#[test]
#[ignore = "long"]
fn a_major_upgrade_keeps_every_row_and_the_old_data() -> Result<()> {
    let (newer, nodes) = if long_run() {
        ("postgres18", 3)
    } else {
        ("postgres", 1)
    };
    if images::check_machine().is_ok() {
        images::base_image(newer)?;
    }
    isolated(IMAGE, async {
        let (cluster, registry, database) = start(nodes, DURABLE).await?;
        registry.add_as(newer, "library/postgres:18")?;
        let (app, writers) = (&database.app, Database::writers(&cluster));
        let upgrade = ["resources", "upgrade", "main", "--no-confirm"];
        app.cli
            .expect_failure(2, &["no other major version"], &upgrade)
            .await?;
        app.replace("fleet.yml", "15", "18")?;
        app.cli
            .expect_failure(2, &["fleet resources upgrade main"], &["deploy"])
            .await?;

        // The row violates the constraint when it is loaded.
        database.sql("CREATE TABLE odd (at timestamptz CHECK (at = now())); INSERT INTO odd VALUES (now());").await?;
        app.cli
            .expect_failure(1, &["violates check constraint"], &upgrade)
            .await?;
        writers.progress(0, 10).await?;
        database.sql("DROP TABLE odd;").await?;
        let old_rows = writers.acknowledged().len();
        app.cli.ok(&upgrade).await?;
        app.deploy().await?;
        writers.progress(0, 10).await?;
        if long_run() {
            ensure!(
                database
                    .sql("SHOW server_version;")
                    .await?
                    .starts_with("18")
            );
            database.until_protected(&cluster).await?;
            app.cli.line("resources switchover main").await?;
            database.until_protected(&cluster).await?;
        }
        database.check(&writers).await?;
        drop(writers);
        ensure!(
            database
                .sql("SELECT count(*) FROM pg_stats WHERE tablename = 'numbers';")
                .await?
                == "1"
        );

        let id = app.cli.json(&["kept"]).await?[0]["id"].to_string();
        app.cli
            .ok(&["kept", "restore", &id, "--no-confirm", "--wait"])
            .await?;
        ensure!(database.info().await?["version"] == "15");
        ensure!(
            database
                .sql("SELECT count(*) FROM numbers;")
                .await?
                .parse::<usize>()?
                >= old_rows
        );
        cluster.end()
    })
}

#[test]
#[ignore = "long"]
fn valkey_keeps_its_data_unless_it_is_a_cache() -> Result<()> {
    const MANIFEST: &str = "
resources:
  queue: {type: valkey, options: {durable: true}}
  pages: {type: valkey, options: {cache: true, mem: 64}}
services:
  idle: {command: sleep infinity, resources: [queue, pages]}
";
    isolated("valkey", async {
        let cluster = Cluster::start(3).await?;
        let registry = Registry::start_mirror(&cluster, "valkey").await?;
        registry.add_as("valkey", "valkey/valkey:8.1")?;
        let app = Project::create(&cluster, "shop").await?;
        app.write("fleet.yml", MANIFEST)?;
        let output = app.deploy().await?;
        ensure!(
            output.stderr.contains("only PostgreSQL gets a standby"),
            "{output}"
        );
        let console = async |name: &str, input: &str| {
            app.write("input", input)?;
            app.cli
                .with_stdin(&app.dir.join("input"))
                .line(&format!("resources console {name}"))
                .await
        };
        console("queue", "SET a kept").await?;
        app.cli.line("snapshot create --wait").await?;
        console("queue", "FLUSHALL").await?;
        app.cli.line("snapshot restore --no-confirm").await?;
        ensure!(console("queue", "GET a").await?.trim() == "kept");

        ensure!(
            console("pages", "SET a b\nCONFIG GET maxmemory-policy")
                .await?
                .contains("allkeys-lru")
        );
        app.cli.line("env cache flush prod").await?;
        ensure!(console("pages", "DBSIZE\nSET a b").await? == "0\nOK");
        ensure!(console("queue", "GET a").await? == "kept");
        let info = app.cli.json(&["resources", "info", "pages"]).await?;
        durable::kill(&cluster.nodes[cluster.index_of(info["node"].as_str().context("no node")?)?])
            .await?;
        let size = wait::until_within("the cache on another node", images::DEADLINE, async || {
            console("pages", "DBSIZE").await
        });
        ensure!(size.await?.trim() == "0");
        cluster.end()
    })
}
