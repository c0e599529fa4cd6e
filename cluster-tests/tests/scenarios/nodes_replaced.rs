//! Each of three nodes is replaced under load while a service has only one frontend. The new node
//! joins, and the old one becomes leader, is drained and leaves. Leadership moves each time, no
//! request fails, and in the end only the new nodes remain.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::wait;
use fleet_cluster_tests::workload::RunningLoad;
use fleet_proto::v1;

/// Requests per second, through all used ingresses together.
const RATE: u32 = 200;

/// Long enough to drain a node when three nodes share two busy cores.
const DRAIN_DEADLINE: Duration = Duration::from_secs(120);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn no_request_fails_while_every_node_is_replaced() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    Shop::deploy(&cluster, "one").await?;
    scale_to_one(&cluster).await?;
    let old: Vec<String> = cluster.nodes.iter().map(|node| node.name.clone()).collect();
    let mut failures = Vec::new();
    for name in &old {
        cluster.join_one().await?;
        cluster.wait_until_ready().await?;
        replace(&mut cluster, name, &mut failures).await?;
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    let now: Vec<&str> = cluster.nodes.iter().map(|n| n.name.as_str()).collect();
    ensure!(
        now == ["node4", "node5", "node6"],
        "the remaining nodes are {now:?}"
    );
    let leader = cluster.wait_until_ready().await?;
    cluster.wait_for_equal_states(3).await?;
    let events = cluster.api(leader)?.events().await?;
    for name in &old {
        for what in ["is drained", "left"] {
            let text = format!("node {name} {what}");
            let found = events.iter().any(|e| e.text.starts_with(&text));
            ensure!(found, "no event starts with {text:?}");
        }
    }
    cluster.end()
}

async fn scale_to_one(cluster: &Cluster) -> Result<()> {
    let one = ["scale", "www", "--count", "1", "--min", "1", "--max", "1"];
    cluster
        .cli
        .ok(&[&one[..], &["-a", app::APP]].concat())
        .await?;
    wait::until("one frontend of www", async || {
        let frontends = cluster.api(0)?.frontends(app::APP).await?;
        let count = frontends.iter().filter(|f| f.service == "www").count();
        ensure!(count == 1, "{count} frontends");
        Ok(())
    })
    .await
}

async fn replace(cluster: &mut Cluster, name: &str, failures: &mut Vec<String>) -> Result<()> {
    let index = cluster.index_of(name)?;
    // The test must show that the frontend and the leadership move, so both start on this node.
    move_frontend_to(cluster, index).await?;
    make_leader(cluster, index).await?;

    let load_on_all_nodes = load(cluster.ingresses());
    load_on_all_nodes.wait_for_requests(200).await?;
    let drain_output = cluster
        .cli
        .ok(&["node", "drain", name, "--wait", "--timeout", "120s"])
        .await?;
    ensure!(
        drain_output.stdout.contains("OK"),
        "{}",
        drain_output.stdout
    );
    let frontend_node = node_of_frontend(cluster).await?;
    ensure!(frontend_node != index, "the frontend is still on {name}");
    wait::until_within("another leader", DRAIN_DEADLINE, async || {
        let leader = cluster.leader().await?;
        ensure!(leader != index, "{name} leads");
        Ok(())
    })
    .await?;
    load_on_all_nodes.wait_for_requests(200).await?;

    // In production, the load balancer would have stopped using this ingress by now.
    let mut others = cluster.ingresses();
    others.remove(index);
    let load_on_other_nodes = load(others);
    load_on_other_nodes.wait_for_requests(100).await?;
    check(
        load_on_all_nodes,
        &format!("while {name} was drained"),
        failures,
    )
    .await?;
    let node = &cluster.nodes[index];
    cluster
        .cli_on(node)
        .ok(&["node", "leave", "--no-confirm"])
        .await
        .with_context(|| cluster.logs())?;
    load_on_other_nodes.wait_for_requests(200).await?;
    check(load_on_other_nodes, &format!("while {name} left"), failures).await?;
    cluster.retire(index).await?;
    cluster.wait_until_ready().await.map(drop)
}

/// Moves the frontend to a node by temporarily draining all other nodes.
async fn move_frontend_to(cluster: &Cluster, index: usize) -> Result<()> {
    let others = cluster.nodes.iter().enumerate();
    let others = others.filter(|(other, _)| *other != index);
    let others: Vec<&str> = others.map(|(_, node)| node.name.as_str()).collect();
    for other in &others {
        cluster.cli.ok(&["node", "drain", other]).await?;
    }
    wait::until_within(
        "the frontend to move to the node",
        DRAIN_DEADLINE,
        async || {
            let frontend_node = node_of_frontend(cluster).await?;
            ensure!(
                frontend_node == index,
                "it is on {}",
                cluster.nodes[frontend_node].name
            );
            Ok(())
        },
    )
    .await
    .with_context(|| cluster.logs())?;
    for other in &others {
        cluster.cli.ok(&["node", "undrain", other]).await?;
    }
    Ok(())
}

fn load(ingresses: Vec<SocketAddr>) -> RunningLoad {
    app::traffic(ingresses, RATE).start()
}

async fn check(load: RunningLoad, when: &str, failures: &mut Vec<String>) -> Result<()> {
    let history = load.stop().await?;
    if history.failed() > 0 {
        failures.push(format!("{when}: {history}"));
    }
    Ok(())
}

/// Makes a node the leader. Demoting the current leader transfers the leadership, and is then
/// undone.
async fn make_leader(cluster: &Cluster, index: usize) -> Result<()> {
    wait::until_within("the node to lead", DRAIN_DEADLINE, async || {
        let leader = cluster.leader().await?;
        if leader == index {
            return Ok(());
        }
        let name = &cluster.nodes[leader].name;
        cluster.cli.ok(&["node", "demote", name]).await?;
        wait::until("another leader", async || {
            ensure!(cluster.leader().await? != leader, "{name} leads");
            Ok(())
        })
        .await?;
        let undo = ["node", "demote", name, "--undo"];
        cluster.cli.ok(&undo).await?;
        cluster.wait_until_ready().await?;
        ensure!(
            cluster.leader().await? == index,
            "another node is the leader"
        );
        Ok(())
    })
    .await
    .with_context(|| cluster.logs())
}

async fn node_of_frontend(cluster: &Cluster) -> Result<usize> {
    let leader = cluster.leader().await?;
    let frontends = cluster.api(leader)?.frontends(app::APP).await?;
    let running = |f: &&v1::Process| f.service == "www" && f.status() == v1::ProcessStatus::Running;
    let mut running = frontends.iter().filter(running);
    let frontend = running.next().context("no frontend of www runs")?;
    cluster.index_of(&frontend.node)
}
