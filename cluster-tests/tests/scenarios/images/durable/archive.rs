//! Point-in-time restores from a real S3 server.

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::{
    binaries::binaries,
    cli::Cli,
    cluster::Cluster,
    durable::{self, Database},
    images::DEADLINE,
    s3::S3Server,
    wait,
};

use super::{DURABLE, IMAGE, isolated, start};
use crate::bucket_restore::backup::Backup;

pub(super) const ROWS: &str = "SELECT string_agg(id::text, ',' ORDER BY id) FROM numbers;";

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

pub(super) async fn until_periods(database: &Database, count: usize) -> Result<()> {
    let has_all =
        |it: &serde_json::Value| it["archive"]["periods"].as_array().map(Vec::len) == Some(count);
    database.until("a base backup", has_all).await.map(drop)
}

/// Returns the next whole second, when it has begun.
pub(super) async fn next_second(database: &Database) -> Result<String> {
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
        let latest = ["snapshot", "restore", "--no-confirm", "--lost"];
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
        let output = backup
            .with_keys(&new.cli)
            .ok(&backup.restore(&["--resume"]))
            .await?;
        ensure!(
            output.stdout.contains("(archive)") && !output.stderr.contains("warning"),
            "{output}"
        );
        database.app.cli = new.cli.with_env("FLEET_APP", "ledger");
        database.app.dir = new.path().join("ledger");
        ensure!(database.sql(ROWS).await? == "1,2");
        new.end()
    })
}

#[test]
#[ignore = "long"]
fn each_missing_or_damaged_object_is_reported_unless_a_restore_does_without_it() -> Result<()> {
    isolated(IMAGE, async {
        let Some(server) = S3Server::start().await? else {
            return Ok(());
        };
        let (old, _registry, database) = start(3, DURABLE).await?;
        database.until_protected(&old).await?;
        let mut backup = Backup::set_up(&old, server).await?;
        until_periods(&database, 1).await?;
        database.app.cli.line("cluster backup now").await?;
        database
            .sql("INSERT INTO numbers VALUES (1); SELECT pg_switch_wal();")
            .await?;
        database.app.cli.line("resources switchover main").await?;
        database.sql("INSERT INTO numbers VALUES (2); SELECT pg_switch_wal(); INSERT INTO numbers VALUES (3);").await?;
        let segment = database
            .sql("SELECT pg_walfile_name(pg_current_wal_lsn());")
            .await?;
        wait::until_within("the segment and the end after it", DEADLINE, async || {
            let files = backup.s3.files();
            let written = |name: &str| {
                files
                    .iter()
                    .find(|it| it.ends_with(name))?
                    .metadata()
                    .ok()?
                    .modified()
                    .ok()
            };
            ensure!(written(&segment).is_some() && written("end") >= written(&segment));
            Ok(())
        })
        .await?;
        let home = backup.s3.directory().with_file_name("home");
        std::fs::create_dir_all(&home)?;
        let cli = backup.with_keys(&Cli::new(&binaries()?.fleet, &home));
        old.end()?;

        let (url, endpoint) = (backup.s3.url(), backup.s3.endpoint());
        let verify = ["cluster", "backup", "verify", &url, "--endpoint", &endpoint];
        cli.ok(&verify).await?;
        let files = backup.s3.files();
        ensure!(
            files.iter().any(|it| it.ends_with("00000002.history")),
            "{files:?}"
        );
        let mut unreported = Vec::new();
        for file in &files {
            let content = std::fs::read(file)?;
            let mut damaged = content.clone();
            damaged[content.len() / 2] ^= 1;
            for replacement in [None, Some(damaged)] {
                match &replacement {
                    None => std::fs::remove_file(file)?,
                    Some(bytes) => std::fs::write(file, bytes)?,
                }
                backup.s3.restart().await?;
                if cli.run(&verify).await?.code == 0 {
                    unreported.push((file, replacement));
                }
            }
            std::fs::write(file, content)?;
        }
        // The restore must do without all of them at once, apart from the backups, which replace each other.
        ensure!(unreported.len() < files.len(), "few were reported");
        let newest = files
            .iter()
            .rfind(|it| it.parent().is_some_and(|it| it.ends_with("backups")));
        let others = unreported
            .iter()
            .filter(|(file, _)| !file.parent().is_some_and(|it| it.ends_with("backups")));
        for file in others.map(|(file, _)| *file).chain(newest) {
            drop(std::fs::remove_file(file));
        }
        backup.s3.restart().await?;
        let new = Cluster::start_unjoined().await?;
        backup.with_keys(&new.cli).ok(&backup.restore(&[])).await?;
        let mut database = database;
        (database.app.cli, database.app.dir) = (
            new.cli.with_env("FLEET_APP", "ledger"),
            new.path().join("ledger"),
        );
        ensure!(database.sql(ROWS).await? == "1,2,3");
        new.end()
    })
}
