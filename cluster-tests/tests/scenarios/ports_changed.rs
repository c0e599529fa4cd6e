//! The agent restarts with other public ports. The ingress moves to them, connections to the old
//! ports are refused, and the frontends keep running.

use anyhow::{Result, ensure};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::process::Role;
use fleet_cluster_tests::version_app;
use fleet_cluster_tests::{faults, process_tracker, wait, workload};
use tokio::net::TcpStream;

#[tokio::test(flavor = "multi_thread")]
async fn the_ingress_moves_to_the_new_ports() -> Result<()> {
    let mut cluster = Cluster::start(1).await?;
    version_app::deploy(&cluster, &["one"]).await?;
    let node = &mut cluster.nodes[0];
    let before = [node.http(), node.https()];
    for address in before {
        TcpStream::connect(address).await?;
    }
    let frontends = node.frontends().into_iter().collect();

    faults::kill(node, Role::Agent).await?;
    node.move_ports();
    node.start().await?;
    let now = node.http();
    workload::wait_until_served(now, &version_app::host(), "/").await?;
    for address in before {
        wait::until("the old ports to close", async || {
            let connected = TcpStream::connect(address).await;
            ensure!(connected.is_err(), "{address} accepts connections");
            Ok(())
        })
        .await?;
    }
    process_tracker::ensure_unchanged(&frontends, &cluster.frontends())?;
    cluster.end()
}
