//! New snapshots of unchanged databases add nothing to the bucket, and still load.

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::images::{self, Project, Registry};
use fleet_cluster_tests::s3::S3Server;

use super::isolated;

const MANIFEST: &str = "
resources:
  main: {type: postgres, options: {version: 15}}
  cache: {type: redis, options: {version: 7.2}}
  legacy: {type: mariadb, options: {version: 11.4}}
services:
  web:
    image: postgres:15
    command: sleep infinity
    resources: [main, cache, legacy]
    scale: {count: 1}
";

#[test]
#[ignore = "long"]
fn unchanged_databases_are_uploaded_once() -> Result<()> {
    if images::check_machine().is_ok() {
        images::base_image("redis")?;
        images::base_image("mariadb")?;
    }
    isolated("postgres", async {
        let Some(server) = S3Server::start().await? else {
            return Ok(());
        };
        let cluster = Cluster::start(1).await?;
        let registry = Registry::start_mirror(&cluster, "postgres:15").await?;
        registry.add_base("redis:7.2")?;
        registry.add_base("mariadb:11.4")?;
        let app = Project::create(&cluster, "shop").await?;
        app.write("fleet.yml", MANIFEST)?;
        app.deploy().await?;
        let table = "CREATE TABLE notes (id int); INSERT INTO notes VALUES (1), (2);";
        console(&app, "main", table).await?;
        console(&app, "legacy", table).await?;
        console(&app, "cache", "MSET a kept b 2\nSET c 3 EX 9999").await?;

        let (cli, url, endpoint) = (server.with_keys(&app.cli), server.url(), server.endpoint());
        let first = cli
            .json(&["cluster", "backup", "bucket", &url, "--endpoint", &endpoint])
            .await?;
        let (first, second) = (
            &first["backup"],
            cli.json(&["cluster", "backup", "now"]).await?,
        );
        let uploaded =
            |backup: &serde_json::Value| backup["uploaded_bytes"].as_u64().context("no size");
        let files = server.files();
        let newest = files
            .iter()
            .filter(|file| file.parent().is_some_and(|it| it.ends_with("backups")))
            .max();
        let backup_object = newest.context("no backup")?.metadata()?.len();
        ensure!(
            uploaded(&second)? == backup_object,
            "a blob has changed: {second}"
        );
        ensure!(
            uploaded(&second)? * 100 < uploaded(first)?,
            "{first} {second}"
        );

        console(&app, "cache", "FLUSHALL").await?;
        cli.ok(&["snapshot", "restore", "--only", "cache", "--no-confirm"])
            .await?;
        ensure!(console(&app, "cache", "MGET a b c").await? == "kept\n2\n3\n");
        cluster.end()
    })
}

async fn console(app: &Project, resource: &str, input: &str) -> Result<String> {
    app.write("input", input)?;
    let cli = app.cli.with_stdin(&app.dir.join("input"));
    Ok(cli.ok(&["resources", "console", resource]).await?.stdout)
}
