//! What a machine outside the cluster can read and connect to. The test's namespace is that machine.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::netns::{Capture, Packet};
use fleet_cluster_tests::node::Node;
use fleet_cluster_tests::wait::{self, DEFAULT_DEADLINE};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::timeout;

use super::shop::{Shop, TCP_BALANCER, UDP_BALANCER};

const MARKER: &str = "secret-marker-";
/// The text fits into one datagram, and is longer than the messages between idle gateways.
const REPEATS: usize = 70;

pub(super) async fn check_capture(cluster: &Cluster, shop: &Shop) -> Result<()> {
    let (capture, text) = (Capture::start(cluster.lan()?)?, MARKER.repeat(REPEATS));
    for (action, callers) in shop.paths() {
        for caller in &callers {
            caller.expect(&format!("{action}/{text}"), &text).await?;
        }
        expect_encrypted(cluster, &capture).with_context(|| format!("{action} of {callers:?}"))?;
    }

    let ingress = &cluster.nodes[0];
    let (mut stream, mut reply) = (
        TcpStream::connect((ingress.http().ip(), TCP_BALANCER)).await?,
        String::new(),
    );
    stream.write_all(text.as_bytes()).await?;
    stream.shutdown().await?;
    timeout(DEFAULT_DEADLINE, stream.read_to_string(&mut reply))
        .await?
        .context("TCP balancer")?;
    ensure!(
        reply == format!("api\n{text}"),
        "the TCP balancer returned {reply:?}"
    );
    expect_encrypted(cluster, &capture).context("TCP balancer")?;
    use_udp_balancer(ingress, &text).await?;
    expect_encrypted(cluster, &capture).context("UDP balancer")?;

    // A request to the public HTTP port of another node is plain text.
    shop.api
        .ask(&format!("/get/{}/{text}", ingress.http()))
        .await?;
    let packets = between_nodes(cluster, &capture)?;
    ensure!(
        packets.iter().any(has_marker),
        "plain text was not found in {} packets",
        packets.len()
    );
    Ok(())
}

fn has_marker(packet: &Packet) -> bool {
    packet.text.contains(MARKER)
}

fn between_nodes(cluster: &Cluster, capture: &Capture) -> Result<Vec<Packet>> {
    let (tester, mut packets) = (cluster.lan()?.tester_address()?, capture.take()?);
    packets.retain(|it| it.from.ip() != tester && it.to.ip() != tester);
    Ok(packets)
}

/// Checks that the text was not readable, and that a gateway has received at least its length.
fn expect_encrypted(cluster: &Cluster, capture: &Capture) -> Result<()> {
    let packets = between_nodes(cluster, capture)?;
    if let Some(packet) = packets.iter().find(|it| has_marker(it)) {
        bail!("plain text between nodes: {packet:?}");
    }
    let to_gateways = packets
        .iter()
        .filter(|it| cluster.nodes.iter().any(|node| node.gateway() == it.to));
    let bytes: usize = to_gateways.map(|it| it.payload_bytes).sum();
    ensure!(
        bytes >= MARKER.len() * REPEATS,
        "the gateways have received only {bytes} bytes"
    );
    Ok(())
}

async fn use_udp_balancer(node: &Node, text: &str) -> Result<()> {
    let socket = UdpSocket::bind("0.0.0.0:0").await?;
    wait::until("a reply of the UDP balancer", async || {
        socket
            .send_to(text.as_bytes(), (node.http().ip(), UDP_BALANCER))
            .await?;
        let mut reply = Vec::with_capacity(2048);
        timeout(Duration::from_secs(2), socket.recv_buf(&mut reply)).await??;
        ensure!(
            reply == text.as_bytes(),
            "{}",
            String::from_utf8_lossy(&reply)
        );
        Ok(())
    })
    .await
}

pub(super) async fn check_ports(cluster: &Cluster) -> Result<()> {
    let socket = UdpSocket::bind("0.0.0.0:0").await?;
    for node in &cluster.nodes {
        for port in node.frontend_ports.clone() {
            socket.send_to(b"hello", (node.http().ip(), port)).await?;
        }
        use_udp_balancer(node, "hello").await?;

        // Metrics are off by default, but the harness turns them on.
        let own = [
            node.api(),
            node.gateway(),
            node.http(),
            node.https(),
            node.ssh(),
            node.metrics(),
        ];
        let mut expected = BTreeSet::from(own.map(|it| it.port()));
        expected.extend([node.metrics().port() + 1, TCP_BALANCER]);
        let open = node.open_ports(1..=u16::MAX)?;
        ensure!(
            open == expected,
            "{} accepts {open:?}, not {expected:?}",
            node.name
        );
        wait::until("node describe to list the open ports", async || {
            let description = cluster.cli.json(&["node", "describe", &node.name]).await?;
            let listed = &description["public_listeners"];
            let is_complete =
                ports(listed, "tcp") == open && ports(listed, "udp") == [UDP_BALANCER].into();
            ensure!(
                is_complete,
                "{} accepts {open:?}, but lists {listed}",
                node.name
            );
            Ok(())
        })
        .await?;
    }
    let reply = timeout(Duration::from_millis(500), socket.peek_sender()).await;
    ensure!(
        reply.is_err(),
        "a UDP port of a frontend has replied: {reply:?}"
    );
    Ok(())
}

fn ports(listeners: &serde_json::Value, protocol: &str) -> BTreeSet<u16> {
    let all = listeners
        .as_array()
        .into_iter()
        .flatten()
        .filter(|it| it["protocol"] == protocol);
    let addresses = all.filter_map(|it| it["address"].as_str()?.parse::<SocketAddr>().ok());
    addresses.map(|it| it.port()).collect()
}
