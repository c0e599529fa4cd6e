//! What an administrator can do to PostgreSQL with SQL, and how fleet gets it back.

use anyhow::{Result, ensure};
use fleet_cluster_tests::{
    cluster::Cluster,
    durable::{self, Database},
    images::{self, Registry},
    s3::S3Server,
};

use super::{
    DURABLE, IMAGE,
    archive::{ROWS, next_second, until_periods},
    isolated, start,
};
use crate::bucket_restore::backup::Backup;

/// The segments after the last commit make the search for it go back.
const DROP: &str = "SELECT pg_logical_emit_message(false, '', ''), pg_switch_wal();
    \\connect postgres
    DROP DATABASE app WITH (FORCE); CREATE DATABASE app;";

async fn undo_drop(database: &Database) -> Result<()> {
    // A commit of autovacuum after the time would end the replay early enough.
    database
        .sql("INSERT INTO numbers VALUES (-1); VACUUM ANALYZE;")
        .await?;
    let (rows, before) = (database.sql(ROWS).await?, next_second(database).await?);
    database.sql(DROP).await?;
    let restore = ["snapshot", "restore", "--no-confirm", "--at", &before];
    database.app.cli.ok(&restore).await?;
    ensure!(database.sql(ROWS).await? == rows);
    Ok(())
}

#[test]
fn a_changed_password_and_a_dropped_database_are_repaired() -> Result<()> {
    isolated(IMAGE, async {
        let Some(server) = S3Server::start().await? else {
            return Ok(());
        };
        let (cluster, _registry, database) = start(1, "options: {version: 15}").await?;
        let cli = &database.app.cli;
        database.sql("ALTER ROLE app PASSWORD 'other';").await?;
        let _backup = Backup::set_up(&cluster, server).await?;
        until_periods(&database, 1).await?;
        let leaked = cli.line("resources url main").await?;
        cli.line("resources rotate main").await?;
        ensure!(cli.line("resources url main").await? != leaked);
        Database::writers(&cluster).progress(0, 3).await?;

        let drill = cli.json(&["cluster", "backup", "drill"]).await?;
        ensure!(
            drill["data"][0]["until"].is_string() && drill["data"][0]["snapshot"].is_null(),
            "{drill}"
        );
        ensure!(
            cli.line("status")
                .await?
                .contains("Restore drills: last passed")
        );
        undo_drop(&database).await?;
        cluster.end()
    })
}

#[test]
#[ignore = "long"]
fn a_durable_database_recovers_from_a_lock_out_and_from_bad_settings() -> Result<()> {
    isolated(IMAGE, async {
        let (cluster, _registry, database) = start(3, DURABLE).await?;
        let (cli, writers) = (&database.app.cli, Database::writers(&cluster));
        database.until_protected(&cluster).await?;
        let has_reason = |part: &'static str| {
            move |it: &serde_json::Value| it["reason"].to_string().contains(part)
        };
        database
            .sql("ALTER ROLE app NOLOGIN VALID UNTIL '2000-01-01';")
            .await?;
        database
            .until("the refusal", has_reason("fleet resources rotate main"))
            .await?;
        cli.line("resources rotate main").await?;
        let roles = database.until_protected(&cluster).await?;
        writers.progress(roles.standby, 10).await?;
        cli.line("resources switchover main").await?;

        database
            .sql("ALTER SYSTEM SET shared_preload_libraries = absent; ALTER SYSTEM SET port = 1;")
            .await?;
        cli.line("resources restart main --wait").await?;
        database
            .until("the report", has_reason("ALTER SYSTEM"))
            .await?;
        let aside = cli
            .ok(&[
                "exec",
                "resource-main",
                "cat $FLEET_MOUNT_RESOURCE/failed.conf",
            ])
            .await?;
        ensure!(aside.stdout.contains("absent"), "{aside}");
        writers.progress(roles.primary, 10).await?;
        database.check(&writers).await?;
        cluster.end()
    })
}

#[test]
#[ignore = "long"]
fn the_newest_postgresql_fails_over_and_is_restored() -> Result<()> {
    if images::check_machine().is_ok() {
        images::base_image("postgres18")?;
    }
    isolated(IMAGE, async {
        let Some(server) = S3Server::start().await? else {
            return Ok(());
        };
        let mut cluster = Cluster::start(3).await?;
        let registry = Registry::start_mirror(&cluster, IMAGE).await?;
        registry.add_as("postgres18", "library/postgres:18")?;
        let database = Database::deploy(&cluster, "options: {version: 18, durable: true}").await?;
        ensure!(
            database
                .sql("SHOW server_version;")
                .await?
                .starts_with("18")
        );
        let _backup = Backup::set_up(&cluster, server).await?;
        until_periods(&database, 1).await?;
        database.app.cli.line("resources rotate main").await?;
        let (roles, writers) = (
            database.until_protected(&cluster).await?,
            Database::writers(&cluster),
        );
        writers.progress(roles.standby, 10).await?;
        durable::kill(&cluster.nodes[roles.primary]).await?;
        writers.progress(roles.standby, 10).await?;
        cluster.nodes[roles.primary].start().await?;
        database.until_protected(&cluster).await?;
        database.check(&writers).await?;
        drop(writers);
        undo_drop(&database).await?;
        database.app.cli.line("cluster backup drill").await?;
        cluster.end()
    })
}
