//! An idle cluster opens connections only to check certificates and ports.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::netns::{Lan, run_test_isolated};
use fleet_cluster_tests::wait;

/// It covers a hundred heartbeats and several status reports.
const PERIOD: Duration = Duration::from_secs(10);
/// Each of 3 agents presents its certificate every 5 s, and each of 3 gateways tries the 2 others
/// every 20 s. These can fall at any time, so no period is certain to have none.
const MAX_CHECKS: u64 = 3 * 3 + 3 * 2;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn heartbeats_open_no_connections() -> Result<()> {
    // Runs this test again in a network namespace of its own, so that only its connections are
    // counted. The outer run then returns here.
    if !Lan::available() || run_test_isolated("idle::heartbeats_open_no_connections")? {
        return Ok(());
    }
    let cluster = Cluster::start(3).await?;
    wait::until("a quiet period", async || {
        let before = connections_opened()?;
        ensure!(before > 0, "connections are not counted");
        wait::holds_for("only the periodic checks", PERIOD, async || {
            let new = connections_opened()? - before;
            ensure!(new <= MAX_CHECKS, "{new} connections were opened");
            Ok(())
        })
        .await
    })
    .await?;
    cluster.end()
}

/// Returns the number of outgoing TCP connections in this network namespace so far.
fn connections_opened() -> Result<u64> {
    let table = std::fs::read_to_string("/proc/net/snmp")?;
    let mut rows = table.lines().filter(|row| row.starts_with("Tcp:"));
    let (names, values) = rows.next().zip(rows.next()).context("no TCP counters")?;
    let mut counters = names.split(' ').zip(values.split(' '));
    let opened = counters.find(|(name, _)| *name == "ActiveOpens");
    Ok(opened.context("no ActiveOpens")?.1.parse()?)
}
