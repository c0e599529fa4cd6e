//! `contrib/fleetd.service` is valid and does not undo `fleetd stop`.

use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};
use fleet_cluster_tests::binaries::{binaries, source_root};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::programs;

fn unit() -> Result<String> {
    Ok(fs::read_to_string(
        source_root().join("contrib/fleetd.service"),
    )?)
}

#[test]
fn systemd_accepts_the_unit() -> Result<()> {
    let Some(analyze) = programs::installed("systemd-analyze") else {
        eprintln!("SKIPPED: systemd-analyze is not installed");
        return Ok(());
    };
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("fleetd.service");
    // The program in ExecStart must exist.
    let fleetd = binaries()?.fleetd.canonicalize()?;
    fs::write(
        &file,
        unit()?.replace("/usr/local/bin/fleetd", &fleetd.to_string_lossy()),
    )?;
    let output = Command::new(analyze)
        .args(["verify", "--man=no"])
        .arg(&file)
        .output()?;
    // systemd-analyze only warns about unknown keys and invalid values, so its output is checked
    // too.
    let warnings = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success() && !warnings.contains("fleetd.service"),
        "{warnings}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_unit_restarts_only_on_failure_and_a_stop_exits_with_success() -> Result<()> {
    ensure!(unit()?.lines().any(|line| line == "Restart=on-failure"));
    let mut cluster = Cluster::start(1).await?;
    let status = cluster.nodes[0].stop_with_status().await?;
    ensure!(status.success(), "the agent ended with {status}");
    cluster.end()
}
