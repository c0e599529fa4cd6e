//! `./dev bench restores`: a base backup, a restore to a time and a new standby of PostgreSQL under
//! writes, compared with pgBackRest. docs/benchmarks.md describes the measurements.

use std::{
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use super::{
    Database, TABLE, Writers,
    peers::{Pair, sql},
    programs,
};
use crate::{
    cluster::Cluster,
    data_bench::memory::Peaks,
    images::{self, Registry},
    netns,
    programs::run,
    s3::S3Server,
    wait,
};

const DEADLINE: Duration = Duration::from_secs(3_600);
const IMAGE: &str = "postgres:15";
/// With its index, a row takes about 500 bytes, which zstd compresses to a sixth.
const ROWS_PER_GB: f64 = 2e6;

/// Runs the benchmark in a new network namespace, with about this many GB.
pub async fn measure(gigabytes: f64, print: impl Fn(&str)) -> Result<()> {
    ensure!(
        (0.001..=100.0).contains(&gigabytes),
        "the size must be from 0.001 to 100"
    );
    super::check_machine()?;
    images::base_image(IMAGE)?;
    if netns::rerun_isolated(&["restores", &gigabytes.to_string()])? {
        return Ok(());
    }
    let fill = format!(
        "CREATE TABLE orders AS SELECT n, md5('a' || n) AS a, md5('b' || n) AS b, md5('c' || n) AS c, md5('d' || n) AS d,
            repeat('a line of an address ', 14) AS text FROM generate_series(1, {}) AS n;
        ALTER TABLE orders ADD PRIMARY KEY (n); CHECKPOINT;",
        (gigabytes * ROWS_PER_GB) as u64
    );
    let dir = tempfile::tempdir()?;
    let request = "req -x509 -newkey rsa:2048 -nodes -subj /CN=s3 -addext subjectAltName=IP:127.0.0.1 \
                   -addext basicConstraints=CA:FALSE -keyout key.pem -out cert.pem";
    run(Command::new("openssl")
        .args(request.split(' '))
        .current_dir(dir.path()))?;
    let certificate = dir.path().join("cert.pem");
    let server = S3Server::start_tls(&certificate, &dir.path().join("key.pem")).await?;
    let server = server.context("rclone is not installed")?;
    let peer = Box::pin(pgbackrest(&server, &fill)).await?;
    print(&format!(
        "restores: PostgreSQL with {gigabytes} GB under 50 writes per second"
    ));
    let rows = Box::pin(fleet(&server, &certificate, &fill)).await?;
    for (index, (title, seconds, memory)) in rows.into_iter().enumerate() {
        let peer = peer
            .get(index)
            .map(|it| format!("pgBackRest {it:>6.1} s ({:.2} x)", seconds / it));
        print(&format!(
            "  {title:<18} {seconds:>6.1} s  {:<30} memory in MB: {memory}",
            peer.unwrap_or_default()
        ));
    }
    Ok(())
}

async fn fleet(
    server: &S3Server,
    certificate: &Path,
    fill: &str,
) -> Result<Vec<(&'static str, f64, String)>> {
    let cluster = Cluster::start(2).await?;
    let _registry = Registry::start_mirror(&cluster, IMAGE).await?;
    let database = Database::deploy(&cluster, "options: {version: 15}").await?;
    database.app.cli.line("snapshot schedule OFF").await?;
    sql(
        &super::url(&cluster.nodes[0].dir).context("the node has no link")?,
        fill,
    )?;
    let writers = Writers::start(std::iter::once({
        let dir = cluster.nodes[0].dir.clone();
        move || Some(psql(&super::url(&dir)?))
    }));
    let until = async |what, holds: fn(&Value) -> bool| {
        let mut ticks = tokio::time::interval(Duration::from_millis(250));
        let check = async || {
            ticks.tick().await;
            ensure!(holds(&database.info().await?));
            Ok(())
        };
        wait::until_within(what, DEADLINE, check).await
    };
    let fleet = async |line: String| {
        let mut command = server
            .with_keys(&database.app.cli)
            .command(&Vec::from_iter(line.split(' ')))?;
        let output = command.output().await?;
        ensure!(output.status.success(), "{line}: {output:?}");
        Ok(())
    };
    let mut rows = Vec::new();
    for title in ["base backup", "restore to a time", "new standby"] {
        writers.progress(0, 250).await?;
        let (peaks, began) = (Peaks::start(&cluster)?, Instant::now());
        if title == "base backup" {
            let (url, address, ca) = (server.url(), server.address(), certificate.display());
            fleet(format!("cluster backup bucket {url} --endpoint https://{address} --ca-file {ca} --no-snapshot")).await?;
            until(title, |it| it["archive"]["periods"][0].is_object()).await?;
        } else if title == "restore to a time" {
            fleet("snapshot restore --no-confirm --at 1s".to_owned()).await?;
        } else {
            database
                .app
                .replace("fleet.yml", "15}", "15, durable: true}")?;
            database.app.deploy().await?;
            until(title, |it| it["replication"]["in_sync"] == true).await?;
        }
        rows.push((title, began.elapsed().as_secs_f64(), peaks.stop()));
        if title == "restore to a time" {
            // The next base backup would compete with the standby, and the old data fill the disk.
            fleet("cluster backup bucket off".to_owned()).await?;
            let id = &database.app.cli.json(&["kept"]).await?[0]["id"];
            fleet(format!("kept purge {id} --no-confirm")).await?;
        }
    }
    drop(writers);
    cluster.end()?;
    Ok(rows)
}

/// Returns the seconds of a full backup, and of a restore until the server accepts writes.
async fn pgbackrest(server: &S3Server, fill: &str) -> Result<[f64; 2]> {
    let options = format!(
        "repo1-type=s3\nrepo1-path=/pgbackrest\nrepo1-s3-bucket=backups\nrepo1-s3-region=us-east-1\n\
         repo1-s3-uri-style=path\nrepo1-s3-endpoint=127.0.0.1\nrepo1-storage-port={}\nrepo1-storage-verify-tls=n\n\
         repo1-s3-key={}\nrepo1-s3-key-secret={}\nrepo1-cipher-type=aes-256-cbc\nrepo1-cipher-pass=unused\n\
         repo1-bundle=y\ncompress-type=zst\nstart-fast=y",
        server.address().port(),
        S3Server::ACCESS_KEY_ID,
        S3Server::SECRET_KEY,
    );
    let mut pair = Pair::with_pgbackrest(&options).await?;
    let url = pair.url(0);
    sql(&url, &format!("{TABLE} {fill}"))?;
    pair.pgbackrest(&["stanza-create"])?;
    pair.stop_first()?;
    pair.start_first("pgbackrest --config=DIR/backrest.conf --stanza=main archive-push %p")
        .await?;
    let writers = Writers::start(std::iter::once({
        let url = url.clone();
        move || Some(psql(&url))
    }));
    writers.progress(0, 250).await?;
    let began = Instant::now();
    pair.pgbackrest(&["--type=full", "backup"])?;
    let backup = began.elapsed().as_secs_f64();
    writers.progress(0, 250).await?;
    let target = format!("--target={}", sql(&url, "SELECT now()")?.trim());
    writers.progress(0, 10).await?;
    pair.pgbackrest(&["check"])?;
    drop(writers);
    pair.stop_first()?;
    pair.delete_first()?;
    let began = Instant::now();
    pair.pgbackrest(&["--type=time", &target, "--target-action=promote", "restore"])?;
    pair.start_first("true").await?;
    Ok([backup, began.elapsed().as_secs_f64()])
}

fn psql(url: &str) -> Command {
    let mut command = Command::new(programs().join("psql"));
    command.arg(url);
    command
}
