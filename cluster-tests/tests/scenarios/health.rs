//! Faults appear in `cluster status`, `node list` and `/readyz`, and disappear when they end.

use std::net::{SocketAddr, TcpListener};
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::faults::print_recovery;
use fleet_cluster_tests::history::Outcome;
use fleet_cluster_tests::process::Role;
use fleet_cluster_tests::{clocks, faults, wait, workload};
use fleet_proto::v1::NodeState;
use serde_json::Value;

const CHECK: [&str; 5] = ["cluster", "status", "--check", "-o", "json"];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn members_that_do_not_replicate_the_log_are_reported() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    wait_until_healthy(&cluster, &[0, 1, 2]).await?;

    cluster.nodes[2].stop().await?;
    let port_blocker = TcpListener::bind(cluster.nodes[2].api())?;
    cluster.nodes[2].start().await?;
    let error = format!("failed listening on {}", cluster.nodes[2].api());
    for queried in [0, 1] {
        wait_for_problem(&cluster, queried, 2, "NOT_FOLLOWING", "its agent runs").await?;
        wait_for_problem(&cluster, queried, 2, "CONTROL_FAILED", &error).await?;
    }
    wait::until("the node commands to show it", async || {
        let list = cluster.cli_to(&[0]).ok(&["node", "list"]).await?;
        for text in ["DEGRADED", "does not follow the log", "(since 2", &error] {
            ensure!(list.stdout.contains(text), "{list}");
        }
        let local = cluster
            .cli_on(&cluster.nodes[2])
            .ok(&["node", "status"])
            .await?;
        ensure!(local.stdout.contains(&error), "{local}");
        Ok(())
    })
    .await?;

    // Node 0 created the cluster and usually leads. The control process of node 2 cannot start, so
    // freezing that of node 0 leaves node 1 without a quorum.
    let frozen = faults::freeze(&cluster.nodes[0], Role::Control)?;
    wait_for_problem(&cluster, 1, 1, "NO_QUORUM", "quorum reads fail").await?;
    for node in [0, 2] {
        wait_for_problem(&cluster, 1, node, "NOT_FOLLOWING", "its agent runs").await?;
    }
    wait_for_problem(&cluster, 1, 2, "CONTROL_FAILED", &error).await?;
    cluster.cli_to(&[1]).ok(&["cluster", "status"]).await?;
    let ingress = cluster.nodes[1].metrics();
    // The control process serves its metrics and health checks on the next port.
    let control = SocketAddr::new(ingress.ip(), ingress.port() + 1);
    wait_for_status(control, "/readyz", 503).await?;
    wait_for_status(control, "/healthz", 200).await?;
    wait_for_status(ingress, "/readyz", 200).await?;

    frozen.thaw();
    drop(port_blocker);
    let repaired_at = Instant::now();
    wait_for_status(control, "/readyz", 200).await?;
    cluster.wait_for_equal_states(3).await?;
    print_recovery("control process cannot start", repaired_at);
    wait_until_healthy(&cluster, &[0, 1, 2]).await?;
    cluster.end()
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_without_the_control_role_are_monitored() -> Result<()> {
    if !clocks::available() {
        return Ok(());
    }
    let mut cluster = Cluster::start_with_clocks(1).await?;
    for role in ["worker", "ingress"] {
        let node = cluster.start_unjoined_named(role).await?;
        cluster
            .join_with_role(node, role, &["--role", role])
            .await?;
    }
    wait::until("reports of all nodes", async || {
        for node in cluster.api(0)?.nodes().await? {
            ensure!(node.state() == NodeState::Ready, "{node:?}");
            ensure!(
                node.clock_offset_ms.is_some() && !node.version.is_empty(),
                "{node:?}"
            );
        }
        Ok(())
    })
    .await?;

    clocks::set(&cluster.nodes[1], -2 * clocks::MINUTE - 5)?;
    clocks::set(&cluster.nodes[2], 30 * clocks::DAY)?;
    cluster.nodes[2].stop().await?;
    let port_blocker = TcpListener::bind(cluster.nodes[2].http())?;
    cluster.nodes[2].start().await?;
    wait_for_problem(&cluster, 0, 1, "CLOCK_OFFSET", "2 min behind").await?;
    wait_for_problem(&cluster, 0, 2, "CLOCK_OFFSET", "30 days ahead").await?;
    wait_for_problem(&cluster, 0, 2, "START_FAILED", "failed listening on").await?;

    drop(port_blocker);
    for node in &cluster.nodes {
        clocks::set(node, 0)?;
    }
    wait_until_healthy(&cluster, &[0]).await?;

    // Without a stored route table and without a control plane, an ingress has nothing to serve.
    cluster.nodes[2].stop().await?;
    let table = cluster.nodes[2].dir.join("ingress/table.pb");
    if table.exists() {
        std::fs::remove_file(table)?;
    }
    let frozen = faults::freeze(&cluster.nodes[0], Role::Control)?;
    cluster.nodes[2].start().await?;
    wait_for_status(cluster.nodes[2].metrics(), "/readyz", 503).await?;
    frozen.thaw();
    wait_for_status(cluster.nodes[2].metrics(), "/readyz", 200).await?;
    cluster.end()
}

async fn wait_until_healthy(cluster: &Cluster, queried: &[usize]) -> Result<()> {
    for index in queried {
        let cli = cluster.cli_to(&[*index]);
        cli.retry(&CHECK).await?;
    }
    Ok(())
}

/// Waits until the check fails on node `queried` with a problem of `node`.
async fn wait_for_problem(
    cluster: &Cluster,
    queried: usize,
    node: usize,
    kind: &str,
    text: &str,
) -> Result<()> {
    let cli = cluster.cli_to(&[queried]);
    let subject = format!("node {}: ", cluster.nodes[node].name);
    let expected = |problem: &Value| {
        let message = problem["message"].as_str().unwrap_or_default();
        problem["kind"] == kind && message.starts_with(&subject) && message.contains(text)
    };
    wait::until(&format!("{subject}{kind}"), async || {
        let output = cli.expect_failure(1, &["UNHEALTHY"], &CHECK).await?;
        let status: Value = serde_json::from_str(&output.stdout)?;
        let problems = status["problem_details"].as_array().context("no details")?;
        ensure!(problems.iter().any(expected), "{output}");
        Ok(())
    })
    .await
}

async fn wait_for_status(address: SocketAddr, path: &str, expected: u16) -> Result<()> {
    let what = format!("{expected} from {address}{path}");
    wait::until(&what, async || {
        let outcome = workload::get(address, "health", path).await.outcome;
        let matches = matches!(outcome, Outcome::Response { status, .. } if status == expected);
        ensure!(matches, "{outcome:?}");
        Ok(())
    })
    .await
}
