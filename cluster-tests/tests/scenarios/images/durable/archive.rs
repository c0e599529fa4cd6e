//! Point-in-time restores from a real S3 server.

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::{
    cluster::Cluster,
    durable::{self, Database},
    images::DEADLINE,
    s3::S3Server,
    wait,
};

use super::{DURABLE, IMAGE, isolated, start};
use crate::bucket_restore::backup::Backup;

const ROWS: &str = "SELECT string_agg(id::text, ',' ORDER BY id) FROM numbers;";

async fn set_bucket(database: &Database, server: &S3Server) -> Result<()> {
    let (cli, url, endpoint) = (
        server.with_keys(&database.app.cli),
        server.url(),
        server.endpoint(),
    );
    cli.ok(&["cluster", "backup", "bucket", &url, "--endpoint", &endpoint])
        .await?;
    until_periods(database, 1).await
}

async fn until_periods(database: &Database, count: usize) -> Result<()> {
    let has_all =
        |it: &serde_json::Value| it["archive"]["periods"].as_array().map(Vec::len) == Some(count);
    database.until("a base backup", has_all).await.map(drop)
}

/// Returns the next whole second, when it has begun.
async fn next_second(database: &Database) -> Result<String> {
    let time = database
        .sql("SELECT date_trunc('second', now()) + '1 s';")
        .await?;
    let has_begun = format!("SELECT now() > '{time}';");
    wait::until_true("the next second", async || {
        database.sql(&has_begun).await.is_ok_and(|it| it == "t")
    })
    .await?;
    Ok(time)
}

#[test]
#[ignore = "long"]
fn a_delete_is_undone_across_a_fail_over() -> Result<()> {
    isolated(IMAGE, async {
        let Some(server) = S3Server::start().await? else {
            return Ok(());
        };
        let (mut cluster, _registry, database) = start(3, DURABLE).await?;
        let cli = &database.app.cli;
        let restore = |time| ["snapshot", "restore", "--no-confirm", "--at", time];
        cli.expect_failure(3, &["no backup bucket"], &restore("1s"))
            .await?;
        set_bucket(&database, &server).await?;
        let roles = database.until_protected(&cluster).await?;

        // The old primary has no time to archive these segments.
        database.sql("INSERT INTO numbers VALUES (1); SELECT pg_switch_wal(); INSERT INTO numbers VALUES (2);").await?;
        let before_fail_over = next_second(&database).await?;
        database.sql("INSERT INTO numbers VALUES (3);").await?;
        durable::kill(&cluster.nodes[roles.primary]).await?;
        let standby = cluster.nodes[roles.standby].name.clone();
        database
            .until("a fail-over", |it| {
                it["node"] == standby && it["status"] == "running"
            })
            .await?;
        database.sql("INSERT INTO numbers VALUES (4);").await?;
        let before_delete = next_second(&database).await?;
        database.sql("DELETE FROM numbers;").await?;

        cli.expect_failure(3, &["only to a time from", "until now"], &restore("2d"))
            .await?;
        cli.ok(&restore(&before_delete)).await?;
        ensure!(database.sql(ROWS).await? == "1,2,3,4");
        cluster.nodes[roles.primary].start().await?;
        database.until_protected(&cluster).await?;
        until_periods(&database, 2).await?;

        database
            .app
            .write("scrub.sql", "UPDATE numbers SET id = id * 10;")?;
        cli.line("config sql add scrub scrub.sql").await?;
        cli.ok(&[
            "env",
            "create",
            "past",
            "--source-environment",
            "prod",
            "--at",
            &before_fail_over,
        ])
        .await?;
        ensure!(database.sql_in("past", ROWS).await? == "10,20");
        ensure!(database.sql(ROWS).await? == "1,2,3,4");
        cluster.end()
    })
}

#[test]
#[ignore = "long"]
fn an_outage_of_the_bucket_is_reported_and_a_damaged_archive_changes_nothing() -> Result<()> {
    isolated(IMAGE, async {
        let Some(mut server) = S3Server::start().await? else {
            return Ok(());
        };
        let (cluster, _registry, database) = start(
            3,
            "options: {version: 15, settings: {max_slot_wal_keep_size: 32MB}}",
        )
        .await?;
        let cli = &database.app.cli;
        set_bucket(&database, &server).await?;
        server.kill();
        for id in 1..=6 {
            database
                .sql(&format!(
                    "INSERT INTO numbers VALUES ({id}); SELECT pg_switch_wal(); CHECKPOINT;"
                ))
                .await?;
        }
        let in_gap = next_second(&database).await?;
        cli.line("resources restart main --wait").await?;
        database
            .until("a failure", |it| it["archive"]["failure"] != "")
            .await?;
        ensure!(
            cli.run(&["status"])
                .await?
                .stdout
                .contains("cannot be archived")
        );
        server.restart().await?;
        until_periods(&database, 2).await?;
        cli.expect_failure(
            3,
            &["only to a time from"],
            &["snapshot", "restore", "--no-confirm", "--at", &in_gap],
        )
        .await?;

        let node = cluster.index_of(database.info().await?["node"].as_str().context("no node")?)?;
        durable::kill(&cluster.nodes[node]).await?;
        database
            .until("the loss", |it| it["status"] == "lost")
            .await?;
        let segments = server
            .files()
            .into_iter()
            .filter(|it| it.file_name().is_some_and(|name| name.len() == 24));
        let last = segments
            .max_by_key(|it| it.file_name().map(ToOwned::to_owned))
            .context("no segment")?;
        let latest = [
            "snapshot",
            "restore",
            "--no-confirm",
            "--lost",
            "--at",
            "latest",
        ];
        let mut rename = async |from: &std::path::Path, to: &std::path::Path| {
            server.kill();
            std::fs::rename(from, to)?;
            server.restart().await
        };
        rename(&last, &last.with_extension("gone")).await?;
        cli.expect_failure(1, &["the WAL in the bucket ends before"], &latest)
            .await?;
        rename(&last.with_extension("gone"), &last).await?;
        cli.ok(&latest).await?;
        ensure!(database.sql(ROWS).await? == "1,2,3,4,5,6");
        cluster.end()
    })
}

#[test]
#[ignore = "long"]
fn a_restored_cluster_gets_the_commits_after_its_backup() -> Result<()> {
    isolated(IMAGE, async {
        let Some(server) = S3Server::start().await? else {
            return Ok(());
        };
        let (old, _registry, mut database) = start(3, DURABLE).await?;
        database.until_protected(&old).await?;
        let backup = Backup::set_up(&old, server).await?;
        until_periods(&database, 1).await?;
        database.sql("INSERT INTO numbers VALUES (1);").await?;
        database.app.cli.line("cluster backup now").await?;
        let segment = database
            .sql("INSERT INTO numbers VALUES (2); SELECT pg_walfile_name(pg_current_wal_lsn());")
            .await?;
        wait::until_within("the segment in the bucket", DEADLINE, async || {
            ensure!(backup.s3.files().iter().any(|it| it.ends_with(&segment)));
            Ok(())
        })
        .await?;
        old.end()?;

        let new = Cluster::start_unjoined().await?;
        let output = backup.with_keys(&new.cli).ok(&backup.restore(&[])).await?;
        ensure!(output.stderr.contains("--at latest"), "{output}");
        database.app.cli = new.cli.with_env("FLEET_APP", "ledger");
        database.app.dir = new.path().join("ledger");
        ensure!(database.sql(ROWS).await? == "1");
        database
            .app
            .cli
            .line("snapshot restore --no-confirm --at latest")
            .await?;
        ensure!(database.sql(ROWS).await? == "1,2");
        new.end()
    })
}
