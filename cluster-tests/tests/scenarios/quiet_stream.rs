//! `fleet events -f` reconnects after a restart of the control process, however long ago the last
//! event was. It is long, because it must wait for half a minute.

use std::time::Duration;

use anyhow::{Result, ensure};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::live_output::LiveOutput;
use fleet_cluster_tests::process::Role;
use fleet_cluster_tests::{faults, wait};

/// Longer than the 30 s for which the client tries to reconnect.
const QUIET_TIME: Duration = Duration::from_secs(32);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_stream_without_recent_events_is_reopened() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    cluster.cli.ok(&["apps", "create", "first"]).await?;
    let mut command = cluster.cli.spawn(&["events", "-f"])?;
    let mut output = LiveOutput::capture(&mut command)?;
    output.wait_for("first").await?;
    let printed = output.so_far();
    wait::holds_for("a stream without events", QUIET_TIME, async || {
        ensure!(command.try_wait()?.is_none(), "it ended after: {printed}");
        Ok(())
    })
    .await?;

    faults::kill(&cluster.nodes[0], Role::Control).await?;
    cluster.wait_until_ready().await?;
    cluster.cli.ok(&["apps", "create", "second"]).await?;
    output.wait_for("second").await?;
    command.kill().await?;
    cluster.end()
}
