//! An app with PostgreSQL and Redis as resources.

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::images::{self, DEADLINE, Project, Registry};
use fleet_cluster_tests::wait;

use super::isolated;

/// `web` is a container, whose `initContainer` fails unless the database answers. `task` runs
/// without a container.
const MANIFEST: &str = r#"
resources:
  main:
    type: postgres
    options: {version: 15}
  cache:
    type: redis
  custom:
    type: kv
    image: memcached:1.6
services:
  web:
    image: postgres:15
    command: sleep infinity
    initContainer:
      command: psql ${DATABASE_URL} -c 'insert into starts default values'
    resources: ["main:DATABASE_URL"]
    scale: {count: 1}
  task:
    command: "true"
    resources: [cache, custom]
    scale: {count: 0}
"#;

const COUNT: &str = r#"psql "$DATABASE_URL" -Atc 'select count(*) from starts'"#;

#[test]
#[ignore = "long"]
fn resources_keep_their_data_across_deploys_and_restarts() -> Result<()> {
    // Build these images first: that may need the network, which `isolated` cuts off.
    if images::check_machine().is_ok() {
        images::base_image("redis")?;
        images::base_image("memcached")?;
    }
    isolated("postgres", async {
        let cluster = Cluster::start(1).await?;
        let registry = Registry::start_mirror(&cluster, "postgres:15").await?;
        registry.add_base("postgres:16")?;
        registry.add_base("redis:7.2")?;
        registry.add_base("memcached:1.6")?;
        let app = Project::create(&cluster, "shop").await?;
        let cli = &app.cli;
        app.write("convox.yml", MANIFEST)?;

        cli.ok(&["build"]).await?;
        let migration = r#"psql "$DATABASE_URL" -c 'create table starts ()'"#;
        cli.ok(&["run", "web", migration]).await?;
        let database = process(&app).await?;
        app.deploy().await?;
        app.deploy().await?;
        assert_eq!(cli.ok(&["exec", "web", COUNT]).await?.stdout, "2\n");
        assert_eq!(process(&app).await?, database);

        let redis = r#"exec 3<>/dev/tcp/$CACHE_HOST/$CACHE_PORT
            printf 'AUTH %s\r\nINCR visits\r\n' $CACHE_PASS >&3; head -n 2 <&3"#;
        let visit = ["run", "task", "--", "bash", "-c", redis];
        assert_eq!(cli.ok(&visit).await?.stdout, "+OK\r\n:1\r\n");
        cli.ok(&["resources", "restart", "cache"]).await?;
        assert_eq!(cli.ok(&visit).await?.stdout, "+OK\r\n:2\r\n");
        let get = r"exec 3<>/dev/tcp/$CUSTOM_HOST/$CUSTOM_PORT; echo get key >&3; head -n 1 <&3";
        let answer = cli.ok(&["run", "task", "--", "bash", "-c", get]).await?;
        assert_eq!(answer.stdout, "END\r\n");

        // The running frontend reaches the database's replacement process with the same URL.
        cli.ok(&["ps", "stop", &database]).await?;
        wait::until_within("the database is back", DEADLINE, async || {
            ensure!(process(&app).await? != database, "it is still running");
            ensure!(cli.ok(&["exec", "web", COUNT]).await?.stdout == "2\n");
            Ok(())
        })
        .await?;
        let logs = cli.ok(&["logs", "resource-main"]).await?;
        ensure!(
            logs.stdout.contains("ready to accept connections"),
            "{logs}"
        );

        app.replace("convox.yml", "version: 15", "version: 16")?;
        let refused = cli.run(&["deploy"]).await?;
        let expected = "resource main has data of postgres:15, which postgres:16 cannot take over";
        ensure!(refused.stderr.contains(expected), "{refused}");
        cluster.end()
    })
}

/// Returns the name of the database's process in `ps`.
async fn process(app: &Project) -> Result<String> {
    let table = app.cli.ok(&["ps"]).await?.stdout;
    let mut words = table.split_whitespace();
    let name = words.find(|word| word.starts_with("resource-main-"));
    Ok(name.with_context(|| table.clone())?.to_owned())
}
