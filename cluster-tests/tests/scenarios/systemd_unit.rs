//! The units in `contrib/` are valid and do not undo `fleetd stop`.

use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};
use fleet_cluster_tests::binaries::{binaries, source_root};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::programs;

const UNITS: [&str; 2] = ["fleetd.service", "fleetd-shutdown.service"];

fn unit(name: &str) -> Result<String> {
    Ok(fs::read_to_string(
        source_root().join("contrib").join(name),
    )?)
}

#[test]
fn systemd_accepts_the_unit() -> Result<()> {
    let Some(analyze) = programs::installed("systemd-analyze") else {
        fleet_testing::skip("systemd-analyze is not installed");
        return Ok(());
    };
    let dir = tempfile::tempdir()?;
    // The program in ExecStart must exist.
    let fleetd = binaries()?.fleetd.canonicalize()?;
    for name in UNITS {
        let text = unit(name)?.replace("/usr/local/bin/fleetd", &fleetd.to_string_lossy());
        fs::write(dir.path().join(name), text)?;
    }
    let output = Command::new(analyze)
        .args(["verify", "--man=no"])
        .args(UNITS.map(|name| dir.path().join(name)))
        .output()?;
    // systemd-analyze only warns about unknown keys and invalid values, so its output is checked
    // too.
    let warnings = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success() && !UNITS.iter().any(|name| warnings.contains(name)),
        "{warnings}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_unit_restarts_only_on_failure_and_a_stop_exits_with_success() -> Result<()> {
    ensure!(
        unit(UNITS[0])?
            .lines()
            .any(|line| line == "Restart=on-failure")
    );
    let mut cluster = Cluster::start(1).await?;
    let status = cluster.nodes[0].stop_with_status().await?;
    ensure!(status.success(), "the agent ended with {status}");
    cluster.end()
}
