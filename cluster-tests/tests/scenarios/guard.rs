//! After a deploy, fleet watches the new release for a guard period and rolls back if it fails. The
//! releases of this test fail during that period, while a client sends 200 requests per second.
//! Prints a table of failed requests; `FLEET_LONG=1` runs all of `FAULTS`.

#![allow(clippy::print_stderr, reason = "the table is the result")]

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cli::Cli;
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::history::History;
use fleet_cluster_tests::long_run;
use tokio::io::AsyncReadExt as _;

const RATE: u32 = 200;

const MANIFEST: &str = "\
services:
  www:
    command: [/usr/bin/python3, -I, -B, shop.py]
    port: 8000
    health: /health
    scale: {count: 2, limit: {memory: 64}}
";

/// The fault, its delay in seconds, the expected error, and whether the short run includes it.
const FAULTS: [(&str, u64, &str, bool); 6] = [
    ("crash", 1, "exited with status 70", false),
    ("crash", 8, "exited with status 70", false),
    ("crash", 25, "exited with status 70", false),
    ("errors", 0, "unlike the previous release", false),
    ("errors", 8, "responses were server errors", true),
    ("memory", 8, "ran out of its memory limit", true),
];

#[tokio::test(flavor = "multi_thread")]
async fn few_requests_fail_after_the_rollback_is_reported() -> Result<()> {
    let long = long_run();
    let cluster = Cluster::start(3).await?;
    Shop::deploy_with_manifest(&cluster, MANIFEST, "good").await?;
    let api = cluster.api(0)?;
    let processes = async || {
        let all = api.frontends(app::APP).await?;
        anyhow::Ok(
            all.into_iter()
                .map(|process| process.id)
                .collect::<Vec<_>>(),
        )
    };
    let before = processes().await?;
    eprintln!(
        "fault, seconds, requests, failed, first failure to detection, failed after detection"
    );
    for (fault, seconds, expected_error, _) in FAULTS.iter().filter(|fault| long || fault.3) {
        // Skips the memory fault without root, because only root can create a cgroup with a memory
        // limit.
        if *fault == "memory" && !rustix::process::geteuid().is_root() {
            continue;
        }
        let load = app::traffic(cluster.ingresses(), RATE).start();
        load.wait_for_requests(RATE as usize).await?;
        let (detected_at, errors) = promote(&cluster.cli, fault, *seconds).await?;
        load.wait_for_requests(RATE as usize).await?;
        let history = load.stop().await?;
        ensure!(errors.contains(expected_error), "{errors}");
        ensure!(errors.contains("is live in prod"), "{errors}");
        ensure!(
            processes().await? == before,
            "the old frontends were restarted"
        );
        check(&history, detected_at, &format!("{fault}, {seconds}"))?;
    }
    cluster.end()
}

/// Deploys a release that fails after `seconds`. Returns the time at which `fleet` reported the
/// rollback, and its standard error.
async fn promote(cli: &Cli, fault: &str, seconds: u64) -> Result<(Instant, String)> {
    let (fault, after) = (
        format!("FAIL={fault}"),
        format!("FAIL_AFTER_MS={}", seconds * 1000),
    );
    let mut child = cli.spawn(&[
        "env",
        "set",
        &fault,
        &after,
        "--promote",
        "--timeout",
        "170s",
    ])?;
    let mut stdout = child.stdout.take().context("no output")?;
    let mut printed = Vec::new();
    while !String::from_utf8_lossy(&printed).contains("Rolling back to") {
        let has_output = stdout.read_buf(&mut printed).await? > 0;
        ensure!(
            has_output,
            "no rollback: {}",
            String::from_utf8_lossy(&printed)
        );
    }
    let detected_at = Instant::now();
    let output = child.wait_with_output().await?;
    ensure!(output.status.code() == Some(1), "{output:?}");
    Ok((
        detected_at,
        String::from_utf8_lossy(&output.stderr).into_owned(),
    ))
}

fn check(history: &History, detected_at: Instant, row: &str) -> Result<()> {
    let failed = || {
        history
            .exchanges
            .iter()
            .filter(|exchange| !exchange.succeeded())
    };
    let first = failed().map(|exchange| exchange.sent).min();
    let delay = first.map_or(Duration::ZERO, |first| {
        detected_at.saturating_duration_since(first)
    });
    let late_failures = failed()
        .filter(|exchange| exchange.sent > detected_at)
        .count();
    eprintln!(
        "{row}, {}, {}, {delay:.1?}, {late_failures}",
        history.sent(),
        history.failed()
    );
    // A few requests may still fail after `fleet` has reported the rollback: the ingresses receive
    // the new routes at about the same time, and a busy machine may schedule either first. The
    // table shows the number of these late failures.
    ensure!(
        late_failures <= history.failed() / 4 + 2,
        "{late_failures} failed after the detection: {history}"
    );
    Ok(())
}
