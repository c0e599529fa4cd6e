//! The data of PostgreSQL and of a volume is brought back after a restore, after `destroy`, and
//! after the app was deleted and created again.

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::cli::Cli;
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::images::{DEADLINE, Project, Registry};
use fleet_cluster_tests::terminal::Terminal;
use fleet_cluster_tests::wait;

use super::isolated;

const MANIFEST: &str = "
resources:
  main:
    type: postgres
    options: {version: 15}
services:
  web:
    image: postgres:15
    command: trap exit TERM; sleep infinity & wait
    resources: [main]
    volumes: [/uploads]
    scale: {count: 1}
";

#[test]
#[ignore = "long"]
fn replaced_and_destroyed_data_is_brought_back() -> Result<()> {
    isolated("postgres", async {
        let cluster = Cluster::start(1).await?;
        let _registry = Registry::start_mirror(&cluster, "postgres:15").await?;
        let app = Project::create(&cluster, "shop").await?;
        let cli = &app.cli;
        app.write("fleet.yml", MANIFEST)?;
        app.deploy().await?;
        write(cli, "1").await?;
        cli.ok(&["snapshot", "create", "--name", "first"]).await?;
        write(cli, "2").await?;

        let restore = ["snapshot", "restore", "first", "--no-confirm"];
        let restored = cli.ok(&restore).await?;
        ensure!(restored.stderr.contains("kept for 7 days"), "{restored}");
        expect(cli, "1\n").await?;
        bring_back(cli, "replaced", &[]).await?;
        expect(cli, "1\n2\n").await?;

        let destroy = ["resources", "destroy", "main", "--force", "--no-confirm"];
        let destroyed = cli.ok(&destroy).await?;
        ensure!(destroyed.stderr.contains("kept restore"), "{destroyed}");
        bring_back(cli, "destroyed", &["--to", "rescue"]).await?;
        let dump = cli.ok(&["resources", "export", "main", "-e", "rescue"]);
        ensure!(dump.await?.stdout.contains("FROM stdin;\n1\n2\n"));

        destroy_snapshot(cli).await?;
        let delete = ["apps", "delete", "shop", "--no-snapshot", "--no-confirm"];
        cli.ok(&delete).await?;
        cli.ok(&["apps", "create", "shop"]).await?;
        cli.ok(&["env", "guard", "prod", "0"]).await?;
        app.deploy().await?;
        // The new database has another password than the one that comes back.
        let ids = [
            find(cli, "rescue", "main").await?,
            find(cli, "prod", "web:/uploads").await?,
        ];
        cli.ok(&["kept", "restore", &ids[0], &ids[1], "--to", "prod"])
            .await?;
        expect(cli, "1\n2\n").await?;
        cluster.end()
    })
}

/// It asks only on a terminal.
async fn destroy_snapshot(cli: &Cli) -> Result<()> {
    let destroy = ["snapshot", "destroy", "first"];
    let mut terminal = Terminal::spawn(cli.command(&destroy)?, 24, 80)?;
    terminal.expect("kept for 7 days").await?;
    terminal.expect("Type the name of the snapshot").await?;
    drop(terminal);
    cli.ok(&destroy).await?;
    let list = async || Ok::<_, anyhow::Error>(cli.ok(&["snapshot", "list"]).await?.stdout);
    ensure!(!list().await?.contains("first "));
    bring_back(cli, "destroyed", &[]).await?;
    ensure!(list().await?.contains("first "));
    Ok(())
}

/// Brings back everything that is kept for `reason`.
async fn bring_back(cli: &Cli, reason: &str, flags: &[&str]) -> Result<()> {
    let ids = ids(cli, |kept| kept["reason"] == reason).await?;
    let ids: Vec<_> = ids.iter().map(String::as_str).collect();
    let command = [&["kept", "restore"], &ids[..], flags].concat();
    cli.ok(&command).await.map(drop)
}

/// Returns the id of what a destroyed environment has left.
async fn find(cli: &Cli, environment: &str, name: &str) -> Result<String> {
    let mut found = ids(cli, |kept| {
        kept["reason"] == "environment_destroyed"
            && kept["environment"] == environment
            && kept["name"] == name
    })
    .await?;
    found.pop().with_context(|| format!("{name} is not kept"))
}

async fn ids(cli: &Cli, matches: impl Fn(&serde_json::Value) -> bool) -> Result<Vec<String>> {
    let all = cli.json(&["kept"]).await?;
    let all = all.as_array().into_iter().flatten();
    Ok(all
        .filter(|it| matches(it))
        .map(|it| it["id"].to_string())
        .collect())
}

async fn write(cli: &Cli, number: &str) -> Result<()> {
    let sql =
        format!("create table if not exists notes (n int); insert into notes values ({number})");
    let line = format!(r#"psql "$MAIN_URL" -c "{sql}" && touch /uploads/{number}"#);
    cli.ok(&["exec", "web", &line]).await.map(drop)
}

/// Waits until the service sees these rows, and files with the same names.
async fn expect(cli: &Cli, lines: &str) -> Result<()> {
    let read = r#"psql "$MAIN_URL" -Atc "select n from notes order by n" && ls /uploads"#;
    wait::until_within("the service has the data", DEADLINE, async || {
        let output = cli.ok(&["exec", "web", read]).await?;
        ensure!(output.stdout == lines.repeat(2), "{output}");
        Ok(())
    })
    .await
}
