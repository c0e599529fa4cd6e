//! Off-site backups in a real S3 server: the setup with its mistakes, an outage, new keys, and the
//! verification without the cluster.

mod faults;

use std::fs;
use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::cli::{Cli, NOT_FOUND, REFUSED, USAGE};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::repository::Repository;
use fleet_cluster_tests::s3::S3Server;
use fleet_cluster_tests::wait;
use serde_json::Value;

const MANIFEST: &str = "
services:
  web:
    command: exec sleep 3600
    scale: {count: 1}
    volumes: [/data]
";

/// Deploys the app `notes`, whose volume has `bytes` that cannot be compressed.
async fn deploy(cluster: &Cluster, bytes: u64) -> Result<()> {
    let repository = Repository::create(&cluster.path().join("notes"))?;
    repository.write("fleet.yml", MANIFEST)?;
    let cli = cluster.cli.in_dir(&repository.dir);
    cli.ok(&["apps", "create", "notes"]).await?;
    cli.ok(&["env", "guard", "prod", "0"]).await?;
    cli.ok(&["deploy", "--wait"]).await?;
    cli.ok(&["snapshot", "schedule", "OFF"]).await?;
    let fill = format!("head -c {bytes} /dev/urandom > $FLEET_MOUNT_DATA/file");
    cli.ok(&["exec", "web", &fill]).await.map(drop)
}

fn backup<'a>(words: &[&'a str]) -> Vec<&'a str> {
    [&["cluster", "backup"], words].concat()
}

/// A machine that has the keys and the recovery key, and knows no cluster.
struct Outsider {
    cli: Cli,
    url: String,
    endpoint: String,
    _home: tempfile::TempDir,
}

impl Outsider {
    fn new(server: &S3Server, setup: &Value) -> Result<Self> {
        let home = tempfile::tempdir()?;
        let fleet = fleet_cluster_tests::binaries::binaries()?.fleet;
        let key = setup["recovery_key"].as_str().context("no recovery key")?;
        let cli = server.with_keys(&Cli::new(&fleet, home.path()));
        Ok(Self {
            cli: cli.with_env("FLEET_RECOVERY_KEY", key),
            url: server.url(),
            endpoint: server.endpoint(),
            _home: home,
        })
    }

    fn verify<'a>(&'a self, flags: &[&'a str]) -> Vec<&'a str> {
        backup(&[&["verify", &self.url, "--endpoint", &self.endpoint], flags].concat())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_command_sets_up_backups_that_verify_without_the_cluster() -> Result<()> {
    let Some(mut server) = S3Server::start().await? else {
        return Ok(());
    };
    let cluster = Cluster::start(1).await?;
    deploy(&cluster, 4 << 20).await?;
    let cli = &cluster.cli;
    let status = cli.ok(&["cluster", "status", "--check"]).await?;
    ensure!(status.stderr.contains("no off-site backup"), "{status}");
    mistakes_change_nothing(cli, &server).await?;

    let (url, endpoint) = (server.url(), server.endpoint());
    let set_up = backup(&["bucket", &url, "--endpoint", &endpoint]);
    let setup = server.with_keys(cli).json(&set_up).await?;
    let first = &setup["backup"];
    ensure!(
        first["complete"] == true && first["apps"][0] == "notes",
        "{first}"
    );
    let second = cli.json(&backup(&["now"])).await?;
    let snapshot = |backup: &Value| backup["coverage"]["data"][0]["snapshot"].clone();
    ensure!(snapshot(first) != snapshot(&second), "{second}");
    let uploaded = |backup: &Value| backup["uploaded_bytes"].as_u64().context("no size");
    ensure!(
        uploaded(&second)? * 100 < uploaded(first)?,
        "{first} {second}"
    );
    let status = cli.ok(&["status"]).await?;
    ensure!(!status.stderr.contains("backup"), "{status}");

    let outsider = Outsider::new(&server, &setup)?;
    secrets_are_hidden(&cluster, &setup).await?;
    an_outage_is_a_problem_until_it_ends(cli, &mut server).await?;
    damage_is_found_and_repaired(cli, &mut server, &outsider).await?;

    // New access keys, and turning backups off and on, keep the recovery key.
    let (id, secret) = S3Server::OTHER_KEYS;
    let with_secret = cli.with_env("FLEET_BUCKET_SECRET_KEY", secret);
    let changed = with_secret
        .json(&backup(&["bucket", "--access-key-id", id, "--keep", "3"]))
        .await?;
    let shown = cli.json(&backup(&["bucket"])).await?;
    ensure!(
        shown["access_key_id"] == id && shown["keep_days"] == 3,
        "{shown}"
    );
    cli.ok(&backup(&["bucket", "off"])).await?;
    cli.expect_failure(REFUSED, &["no bucket"], &backup(&["now"]))
        .await?;
    let again = server.with_keys(cli).json(&set_up).await?;
    ensure!(changed["recovery_key"].is_null() && again["recovery_key"].is_null());

    let replaced = cli.json(&backup(&["bucket", "--new-recovery-key"])).await?;
    cluster.end()?;
    outsider
        .cli
        .expect_failure(REFUSED, &["was replaced"], &outsider.verify(&[]))
        .await?;
    let name = again["backup"]["name"].as_str().context("no name")?;
    outsider
        .cli
        .ok(&outsider.verify(&["--backup", name]))
        .await?;
    let outsider = Outsider::new(&server, &replaced)?;
    let verified = outsider.cli.json(&outsider.verify(&[])).await?;
    for field in ["name", "state_hash", "environments", "coverage"] {
        ensure!(verified[field] == replaced["backup"][field], "{verified}");
    }
    Ok(())
}

async fn mistakes_change_nothing(cli: &Cli, server: &S3Server) -> Result<()> {
    let (url, endpoint, with_keys) = (server.url(), server.endpoint(), server.with_keys(cli));
    let wrong_key = with_keys.with_env("FLEET_BUCKET_SECRET_KEY", "wrong");
    let tls = endpoint.replace("http:", "https:");
    for (cli, url, endpoint, code, hint) in [
        (
            cli,
            &*url,
            &endpoint,
            USAGE,
            "set FLEET_BUCKET_ACCESS_KEY_ID",
        ),
        (
            &wrong_key,
            &url,
            &endpoint,
            REFUSED,
            "check the access key id",
        ),
        (&with_keys, "s3://other", &endpoint, NOT_FOUND, "create it"),
        (&with_keys, "s3://a b", &endpoint, USAGE, "s3://BUCKET"),
        (&with_keys, &url, &tls, REFUSED, "with http://"),
    ] {
        cli.expect_failure(
            code,
            &[hint],
            &backup(&["bucket", url, "--endpoint", endpoint]),
        )
        .await?;
    }
    ensure!(cli.json(&backup(&["bucket"])).await?["url"].is_null());
    ensure!(server.files().is_empty());
    Ok(())
}

async fn secrets_are_hidden(cluster: &Cluster, setup: &Value) -> Result<()> {
    let recovery_key = setup["recovery_key"].as_str().context("no recovery key")?;
    let mut grep = std::process::Command::new("grep");
    grep.args([
        "-rlF",
        "-D",
        "skip",
        "-e",
        S3Server::SECRET_KEY,
        "-e",
        recovery_key,
    ]);
    let found = grep.arg(&cluster.nodes[0].dir).output()?.stdout;
    ensure!(found.is_empty(), "{}", String::from_utf8_lossy(&found));
    let shown = cluster.cli.ok(&backup(&["bucket"])).await?.stdout;
    ensure!(shown.contains(S3Server::ACCESS_KEY_ID), "{shown}");
    ensure!(!shown.contains(S3Server::SECRET_KEY) && !shown.contains(recovery_key));
    Ok(())
}

async fn an_outage_is_a_problem_until_it_ends(cli: &Cli, server: &mut S3Server) -> Result<()> {
    server.kill();
    cli.expect_failure(
        REFUSED,
        &["cannot reach the bucket"],
        &backup(&["now", "--no-snapshot"]),
    )
    .await?;
    let status = cli.json(&["cluster", "status"]).await?;
    ensure!(
        status["problem_details"][0]["kind"] == "BACKUP_FAILED",
        "{status}"
    );
    server.restart().await?;
    let check = async || cli.ok(&["cluster", "status", "--check"]).await;
    wait::until("the backup to be repeated", check)
        .await
        .map(drop)
}

async fn damage_is_found_and_repaired(
    cli: &Cli,
    server: &mut S3Server,
    outsider: &Outsider,
) -> Result<()> {
    let size = |file: &PathBuf| file.metadata().map_or(0, |it| it.len());
    let largest = server
        .files()
        .into_iter()
        .max_by_key(size)
        .context("no object")?;
    let mut bytes = fs::read(&largest)?;
    bytes[1 << 20] ^= 1;
    fs::write(&largest, bytes)?;
    server.restart().await?;
    let output = outsider
        .cli
        .expect_failure(1, &["delete the damaged"], &outsider.verify(&[]))
        .await?;
    let name = largest.file_name().context("no name")?.to_string_lossy();
    ensure!(
        output.stdout.contains(&format!("{name} is damaged")),
        "{output}"
    );
    fs::remove_file(&largest)?;
    server.restart().await?;
    cli.ok(&backup(&["now", "--no-snapshot"])).await?;
    outsider.cli.ok(&outsider.verify(&[])).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_backup_names_the_blobs_that_the_cluster_has_lost() -> Result<()> {
    let Some(server) = S3Server::start().await? else {
        return Ok(());
    };
    let cluster = Cluster::start(1).await?;
    deploy(&cluster, 1).await?;
    for blob in fs::read_dir(cluster.nodes[0].dir.join("blobs/objects"))? {
        fs::write(blob?.path(), "damaged")?;
    }
    let (url, endpoint) = (server.url(), server.endpoint());
    let set_up = backup(&["bucket", &url, "--endpoint", &endpoint, "-o", "json"]);
    let cli = server.with_keys(&cluster.cli);
    let lacking = ["cannot bring back build notes/"];
    let outsider = Outsider::new(
        &server,
        &cli.expect_failure(1, &lacking, &set_up).await?.json()?,
    )?;
    outsider
        .cli
        .expect_failure(1, &lacking, &outsider.verify(&[]))
        .await?;
    let status = cli.json(&["cluster", "status"]).await?;
    ensure!(
        status["problem_details"][0]["kind"] == "BACKUP_FAILED",
        "{status}"
    );
    cluster.end()
}
