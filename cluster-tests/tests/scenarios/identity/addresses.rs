//! Nodes restart with other IP addresses.

use std::time::Instant;

use anyhow::{Result, ensure};
use fleet_cluster_tests::cli::UNREACHABLE;
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::process::Role;
use fleet_cluster_tests::version_app::{self, APP};
use fleet_cluster_tests::{faults, wait};

use super::{Traffic, activate, check_writes, print_recovery, wait_for_recorded_addresses};

#[tokio::test(flavor = "multi_thread")]
async fn two_voters_change_addresses_under_load_then_all_while_off() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let releases = version_app::deploy(&cluster, &["one", "two"]).await?;
    let leader = cluster.leader().await?;
    let unmoved_node = (leader + 1) % 3;
    let traffic = Traffic::start(&cluster, cluster.cli_to(&[unmoved_node])).await?;

    let began = Instant::now();
    relocate(&mut cluster, &[leader, (leader + 2) % 3], 2).await?;
    wait_for_recorded_addresses(&cluster).await?;
    cluster.wait_until_ready().await?;
    print_recovery("two of three addresses changed", began);
    activate(&cluster, &releases[1]).await?;
    let writes = traffic.stop().await?;

    // All nodes change their addresses while they are off, so no node can find another by itself.
    for node in &mut cluster.nodes {
        faults::power_off(node).await?;
        node.move_api(3);
    }
    for node in &mut cluster.nodes[..2] {
        node.start().await?;
    }
    cluster.update_cli_addresses();
    let began = Instant::now();
    let [second, third] = [1, 2].map(|index| cluster.nodes[index].api().to_string());
    let local = cluster.cli_on(&cluster.nodes[0]);
    wait::until("a hint for the node that is off", async || {
        let hint = format!("`fleet node reconnect {third}`");
        let arguments = ["node", "reconnect", &second, &third];
        local
            .expect_failure(UNREACHABLE, &[&hint], &arguments)
            .await
    })
    .await?;
    // Two nodes that have a quorum no longer search for the third.
    cluster.cli_to(&[0, 1]).retry(&["apps"]).await?;
    cluster.nodes[2].start().await?;
    local.retry(&["node", "reconnect", &third]).await?;
    // An agent restarts the control process soon after its own start if its settings have changed.
    wait::until("a control process to kill", async || {
        faults::kill(&cluster.nodes[2], Role::Control).await
    })
    .await?;
    wait_for_recorded_addresses(&cluster).await?;
    cluster.wait_until_ready().await?;
    print_recovery("all addresses changed, node reconnect", began);
    wait::until("frontends at the new address", async || {
        let frontends = cluster.api(0)?.frontends(APP).await?;
        let moved = frontends
            .iter()
            .filter(|frontend| frontend.address.starts_with("127.0.0.3:"));
        ensure!(moved.count() >= 2, "{frontends:?}");
        Ok(())
    })
    .await?;
    activate(&cluster, &releases[0]).await?;
    check_writes(&cluster, &writes).await?;
    cluster.end()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn the_only_control_node_and_an_ingress_node_change_their_addresses() -> Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let node = cluster.start_unjoined_named("edge").await?;
    cluster.join_with_role(node, "ingress", &[]).await?;
    let releases = version_app::deploy(&cluster, &["one", "two"]).await?;
    let old = cluster.nodes[0].api().to_string();
    relocate(&mut cluster, &[0, 1], 2).await?;
    cluster.leader().await?;

    let edge = cluster.cli_on(&cluster.nodes[1]);
    edge.expect_failure(
        UNREACHABLE,
        &["no control node was found"],
        &["node", "reconnect", &old],
    )
    .await?;
    edge.retry(&["node", "reconnect", &cluster.nodes[0].api().to_string()])
        .await?;
    wait_for_recorded_addresses(&cluster).await?;
    activate(&cluster, &releases[1]).await?;
    cluster.end()
}

/// Restarts the agents of `nodes` with the address `127.0.0.<host>`, and waits until their old
/// control processes have exited. The ports of the ingresses stay open.
async fn relocate(cluster: &mut Cluster, nodes: &[usize], host: u8) -> Result<()> {
    let mut controls = Vec::new();
    for &index in nodes {
        let node = &mut cluster.nodes[index];
        faults::kill(node, Role::Agent).await?;
        controls.extend(node.process(Role::Control));
        node.move_api(host);
    }
    let moved = cluster
        .nodes
        .iter_mut()
        .enumerate()
        .filter(|(index, _)| nodes.contains(index));
    futures::future::try_join_all(moved.map(|(_, node)| node.start())).await?;
    for control in &controls {
        faults::wait_for_exit(control).await?;
    }
    cluster.update_cli_addresses();
    Ok(())
}
