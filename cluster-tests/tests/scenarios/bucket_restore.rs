//! `cluster restore s3://…`: rehearsals beside the real cluster, wrong keys and damaged objects.

pub(crate) mod backup;
mod faults;

use std::fs;
use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::cli::{Cli, REFUSED};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::repository::Repository;
use fleet_cluster_tests::s3::S3Server;
use fleet_cluster_tests::terminal::Terminal;
use fleet_cluster_tests::wait;
use serde_json::Value;

use self::backup::Backup;

const MANIFEST: &str = "
services:
  web:
    command: exec sleep 3600
    scale: {count: 1}
    volumes: [/data]
";

/// A valid recovery key that belongs to no backup.
const OTHER_KEY: &str =
    "AGE-SECRET-KEY-17W2VXWFXPH6HZAJGVX3EDV998GVJ3HRHLVC4830CDNA9W8KU6HDSE8FDZK";

/// Starts a cluster with the app `notes`, and runs `fill` in its volume.
async fn start_with_notes(fill: &str) -> Result<Cluster> {
    let cluster = Cluster::start(1).await?;
    let repository = Repository::create(&cluster.path().join("notes"))?;
    repository.write("fleet.yml", MANIFEST)?;
    let cli = cluster.cli.in_dir(&repository.dir);
    cli.ok(&["apps", "create", "notes"]).await?;
    cli.ok(&["env", "guard", "prod", "0"]).await?;
    cli.ok(&["deploy", "--wait"]).await?;
    wait::until("the initial snapshot", async || {
        let snapshot = &cli.json(&["snapshot", "list"]).await?[0];
        ensure!(snapshot["verification"] == "SKIPPED", "{snapshot}");
        Ok(())
    })
    .await?;
    in_volume(&cli, fill).await?;
    Ok(cluster)
}

/// Runs a shell command in the volume as soon as the app runs.
async fn in_volume(cli: &Cli, line: &str) -> Result<String> {
    let line = format!("cd $FLEET_MOUNT_DATA && {line}");
    Ok(cli
        .retry(&["exec", "-a", "notes", "web", &line])
        .await?
        .stdout)
}

async fn problems(cli: &Cli) -> Result<String> {
    Ok(cli.json(&["cluster", "status"]).await?["problems"].to_string())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rehearsal_changes_neither_the_real_cluster_nor_its_bucket() -> Result<()> {
    let Some(s3) = S3Server::start().await? else {
        return Ok(());
    };
    let real = start_with_notes("echo first > note").await?;
    let backup = Backup::set_up(&real, s3).await?;
    let spare = Cluster::start_unjoined().await?;
    wrong_keys_change_nothing(&backup, &spare).await?;

    // As on an operator's machine, the variables select the real cluster.
    let cli = backup.with_keys(&real.cli_on(&spare.nodes[0]));
    let mut terminal = Terminal::spawn(cli.command(&backup.restore(&[]))?, 24, 120)?;
    terminal.expect("volume web:/data of notes/prod").await?;
    terminal.expect("LOADED").await?;
    terminal.expect("[y/N]").await?;
    terminal.type_line("")?;
    terminal.expect("The cluster is paused").await?;
    ensure!(terminal.exit_code().await? == Some(0));

    let overview = spare.cli.run(&["status"]).await?;
    ensure!(
        overview.stdout.contains("fleet cluster resume"),
        "{overview}"
    );
    let run = ["run", "-a", "notes", "web", "true"];
    spare
        .cli
        .expect_failure(REFUSED, &["is paused"], &run)
        .await?;
    let upload = ["cluster", "backup", "now"];
    spare
        .cli
        .expect_failure(REFUSED, &["paused"], &upload)
        .await?;
    ensure!(spare.frontends().is_empty() && backup.clusters()? == 1);
    ensure!(problems(&real.cli).await? == "[]");

    // The rehearsal must not pass for a restore of newer data.
    let first = cli.json(&backup.restore(&[])).await?;
    ensure!(
        first["repeated"] == true && first["paused"] == true,
        "{first}"
    );
    in_volume(&real.cli, "echo second > note").await?;
    real.cli.ok(&upload).await?;
    let again = backup.restore(&["--resume"]);
    cli.expect_failure(REFUSED, &["node leave --force"], &again)
        .await?;

    // A rehearsal that is resumed by mistake writes backups of its own.
    let name = first["backup"].as_str().unwrap_or_default();
    cli.ok(&backup.restore(&["--backup", name, "--resume"]))
        .await?;
    ensure!(in_volume(&spare.cli, "cat note").await? == "first\n");
    spare.cli.retry(&upload).await?;
    real.cli.ok(&upload).await?;
    ensure!(backup.clusters()? == 2);
    spare.end()?;
    let next = Cluster::start_unjoined().await?;
    let cli = backup.with_keys(&next.cli);
    cli.expect_failure(REFUSED, &["--backup CLUSTER_ID"], &again)
        .await?;
    let id = first["restored_from"].as_str().unwrap_or_default();
    cli.ok(&backup.restore(&["--backup", id, "--resume"]))
        .await?;
    ensure!(in_volume(&next.cli, "cat note").await? == "second\n");
    next.end()?;
    real.end()
}

async fn wrong_keys_change_nothing(backup: &Backup, spare: &Cluster) -> Result<()> {
    let (cli, restore) = (backup.with_keys(&spare.cli), backup.restore(&[]));
    for (variable, value, message) in [
        (
            "FLEET_RECOVERY_KEY",
            OTHER_KEY,
            "recovery key does not belong",
        ),
        ("FLEET_BUCKET_SECRET_KEY", "wrong", "access keys"),
    ] {
        let cli = cli.with_env(variable, value);
        cli.expect_failure(REFUSED, &[message], &restore).await?;
    }
    ensure!(spare.cli.json(&["node", "status"]).await?["initialised"] == false);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_damaged_or_missing_object_is_reported_and_an_older_copy_is_used() -> Result<()> {
    let Some(s3) = S3Server::start().await? else {
        return Ok(());
    };
    let real = start_with_notes("echo old > note").await?;
    // The snapshot of one backup does not outlast the next backup.
    real.cli.ok(&["snapshot", "create"]).await?;
    let mut backup = Backup::set_up(&real, s3).await?;
    let before = backup.s3.files();
    in_volume(&real.cli, "echo new > note").await?;
    let newest = real.cli.json(&["cluster", "backup", "now"]).await?;
    // Each restored cluster writes backups of its own, which the next restore would prefer.
    let id = newest["cluster_id"].as_str().context("no cluster id")?;
    real.end()?;
    let added = |directory: &str| -> Result<PathBuf> {
        let mut added = backup.s3.files();
        added.retain(|file| {
            !before.contains(file) && file.parent().is_some_and(|it| it.ends_with(directory))
        });
        ensure!(added.len() == 1, "added to {directory}: {added:?}");
        Ok(added.remove(0))
    };
    let (blob, state) = (added("blobs")?, added("backups")?);

    for damaged in [&state, &blob] {
        let intact = fs::read(damaged)?;
        let mut bytes = intact.clone();
        bytes[intact.len() - 20] ^= 1;
        fs::write(damaged, bytes)?;
        expect_old_note(&mut backup, id, "is damaged").await?;
        fs::write(damaged, intact)?;
    }
    fs::remove_file(blob)?;
    expect_old_note(&mut backup, id, "is missing").await
}

/// A restore that is worse than the backup fails, and does not start the apps by itself.
async fn expect_old_note(backup: &mut Backup, cluster_id: &str, warning: &str) -> Result<()> {
    backup.s3.restart().await?;
    let spare = Cluster::start_unjoined().await?;
    let restore = backup.restore(&["--backup", cluster_id, "--resume", "-o", "json"]);
    let output = backup
        .with_keys(&spare.cli)
        .expect_failure(1, &[warning], &restore)
        .await?;
    let mut documents = serde_json::Deserializer::from_str(&output.stdout).into_iter::<Value>();
    let result = documents.next().with_context(|| output.to_string())??;
    ensure!(
        result["degraded"] == true && result["data"][0]["status"] == "LOADED",
        "{result}"
    );
    ensure!(problems(&spare.cli).await?.contains("paused"));
    spare.cli.ok(&["cluster", "resume"]).await?;
    ensure!(in_volume(&spare.cli, "cat note").await? == "old\n");
    spare.end()
}
