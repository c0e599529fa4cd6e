//! A snapshot of PostgreSQL and a volume completes although the leader is killed meanwhile, and is
//! restored. The long run also restores it from a cluster backup.

use anyhow::{Result, ensure};
use fleet_cluster_tests::cli::Cli;
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::images::{DEADLINE, Project, Registry};
use fleet_cluster_tests::process::Role;
use fleet_cluster_tests::{faults, long_run, wait};

use super::isolated;

const MANIFEST: &str = "
resources:
  main:
    type: postgres
    options: {version: 15}
services:
  web:
    image: postgres:15
    command: sleep infinity
    resources: [main]
    volumes: [/uploads]
    scale: {count: 1}
";

/// Locks the table, which blocks the snapshot's dump until the test terminates this SQL session.
const LOCK: &str = r#"psql "$MAIN_URL" -c 'begin; lock notes; select pg_sleep(600)'"#;

#[test]
#[ignore = "long"]
fn a_snapshot_completes_across_a_leader_kill_and_is_restored() -> Result<()> {
    isolated("postgres", async {
        let cluster = Cluster::start(3).await?;
        let _registry = Registry::start_mirror(&cluster, "postgres:15").await?;
        let app = Project::create(&cluster, "shop").await?;
        let cli = &app.cli;
        app.write("convox.yml", MANIFEST)?;
        app.deploy().await?;
        cli.ok(&["snapshot", "schedule", "OFF"]).await?;
        sql(
            cli,
            "create table notes as select generate_series(1, 200000)",
        )
        .await?;
        shell(cli, "echo kept > /uploads/file").await?;

        cli.ok(&["run", "web", "--detach", LOCK]).await?;
        wait_for_lock(cli, "mode = 'AccessExclusiveLock'").await?;
        cli.ok(&["snapshot", "create", "--name", "first", "--no-wait"])
            .await?;
        wait_for_lock(cli, "not granted").await?;
        faults::kill(&cluster.nodes[cluster.leader().await?], Role::Control).await?;
        cluster.wait_until_ready().await?;
        sql(
            cli,
            "select pg_terminate_backend(pid) from pg_stat_activity where wait_event = 'PgSleep'",
        )
        .await?;
        wait::until_within("the snapshot is verified", DEADLINE, async || {
            let snapshot = &cli.json(&["snapshot", "list"]).await?[0];
            ensure!(snapshot["verification"] == "PASSED", "{snapshot}");
            ensure!(snapshot["copies"].as_u64() >= Some(2), "{snapshot}");
            Ok(())
        })
        .await?;
        let events = cli.ok(&["events"]).await?;
        ensure!(events.stdout.contains("trying again"), "{events}");

        sql(cli, "delete from notes").await?;
        shell(cli, "mv /uploads/file /uploads/other").await?;
        cli.ok(&["snapshot", "restore", "--no-confirm"]).await?;
        expect_data(cli).await?;

        if long_run() {
            restore_from_backup(&cluster, cli).await?;
        }
        cluster.end()
    })
}

/// A cluster that is restored from a backup has lost the data of its databases and volumes, but has
/// the snapshots if the backup was taken `--with-artefacts`.
async fn restore_from_backup(cluster: &Cluster, cli: &Cli) -> Result<()> {
    let file = cluster.path().join("backup");
    let path = file.to_string_lossy();
    cli.ok(&["cluster", "backup", &path, "--with-artefacts"])
        .await?;
    let (restored, _) = Cluster::restore(&file, &[]).await?;
    let cli = &restored.cli;
    cli.ok(&["snapshot", "restore", "--lost", "--no-confirm"])
        .await?;
    expect_data(cli).await?;
    cli.ok(&["apps", "delete", "shop", "--no-confirm"]).await?;
    // Deleting an app takes a last snapshot of its data, which has the type FINAL.
    let last = &cli.json(&["snapshot", "list", "-a", "shop"]).await?[0];
    ensure!(
        last["type"] == "FINAL" && last["verification"] == "PASSED",
        "{last}"
    );
    restored.end()
}

async fn expect_data(cli: &Cli) -> Result<()> {
    wait::until_within("the service has the data", DEADLINE, async || {
        ensure!(shell(cli, "cd /uploads; ls; cat file").await? == "file\nkept\n");
        ensure!(sql(cli, "select count(*) from notes").await? == "200000\n");
        Ok(())
    })
    .await
}

async fn wait_for_lock(cli: &Cli, condition: &str) -> Result<()> {
    let query = format!("select from pg_locks where relation = 'notes'::regclass and {condition}");
    wait::until_within(condition, DEADLINE, async || {
        ensure!(sql(cli, &format!("select exists ({query})")).await? == "t\n");
        Ok(())
    })
    .await
}

async fn sql(cli: &Cli, statement: &str) -> Result<String> {
    shell(cli, &format!(r#"psql "$MAIN_URL" -Atc "{statement}""#)).await
}

async fn shell(cli: &Cli, line: &str) -> Result<String> {
    Ok(cli.ok(&["exec", "web", line]).await?.stdout)
}
