//! `fleetd stop` stops a node gracefully: requests in flight complete, and no process or cgroup
//! remains. After a restart, the node serves again. `node leave` completes requests too.

use std::{net::SocketAddr, path::PathBuf};

use anyhow::{Result, ensure};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::workload;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_completes_requests_and_leaves_nothing_behind() -> Result<()> {
    let mut cluster = Cluster::start(1).await?;
    Shop::deploy(&cluster, "one").await?;
    let ingress = cluster.nodes[0].http();
    let running = cluster.nodes[0].processes();
    let groups: Vec<PathBuf> = running
        .iter()
        .flat_map(|process| process.cgroups())
        .filter(|group| {
            group
                .components()
                .any(|part| is_fleet_group(part.as_os_str()))
        })
        .collect();

    during_a_response(ingress, 1_500, cluster.nodes[0].stop()).await?;
    let remaining = cluster.nodes[0].processes();
    ensure!(remaining.is_empty(), "left behind: {remaining:?}");
    for group in groups {
        ensure!(!group.exists(), "left behind: {}", group.display());
    }

    cluster.nodes[0].start().await?;
    cluster.wait_until_ready().await?;
    workload::wait_until_served(ingress, &app::host("www"), app::VERSION_PAGE).await?;
    let events = cluster.cli.ok(&["events"]).await?;
    ensure!(!events.stdout.contains("failed"), "{events}");
    cluster.end()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leave_completes_the_requests_in_its_ingress() -> Result<()> {
    let mut cluster = Cluster::start(1).await?;
    Shop::deploy(&cluster, "one").await?;
    cluster.cli.line("node moves 0").await?;
    cluster.join_one().await?;
    cluster.wait_until_ready().await?;
    let (ingress, cli) = (cluster.nodes[1].http(), cluster.cli_on(&cluster.nodes[1]));
    workload::wait_until_served(ingress, &app::host("www"), app::VERSION_PAGE).await?;
    during_a_response(ingress, 8_000, cli.line("node leave --no-confirm")).await?;
    cluster.retire(1).await?;
    cluster.end()
}

/// Runs `action` after the first line of a response that takes `ms`, and expects the rest.
async fn during_a_response<T>(
    ingress: SocketAddr,
    ms: u32,
    action: impl Future<Output = Result<T>>,
) -> Result<()> {
    let mut in_flight = TcpStream::connect(ingress).await?;
    let request = format!(
        "GET /stream?ms={ms} HTTP/1.1\r\nHost: {}\r\n\r\n",
        app::host("www")
    );
    in_flight.write_all(request.as_bytes()).await?;
    let mut response = Vec::new();
    while !contains(&response, "1 of 10") {
        let read = in_flight.read_buf(&mut response).await?;
        ensure!(
            read > 0,
            "ended early: {}",
            String::from_utf8_lossy(&response)
        );
    }
    action.await?;
    in_flight.read_to_end(&mut response).await?;
    let text = String::from_utf8_lossy(&response);
    ensure!(
        text.contains("10 of 10"),
        "a response in flight was truncated: {text}"
    );
    Ok(())
}

fn contains(bytes: &[u8], text: &str) -> bool {
    bytes
        .windows(text.len())
        .any(|window| window == text.as_bytes())
}

fn is_fleet_group(part: &std::ffi::OsStr) -> bool {
    part.to_string_lossy().starts_with("fleet-")
}
