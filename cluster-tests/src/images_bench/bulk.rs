//! The throughput of one connection between two nodes, and between two haproxy processes.

use anyhow::Result;

use super::{add_second_node, median};
use crate::cluster::Cluster;
use crate::images::Registry;
use crate::peers::{self, Peer, container, plain};
use crate::ports::PortBlock;
use crate::relays;

const ROUNDS: usize = 7;
const MEGABYTES: usize = 1000;

pub(super) async fn measure(cluster: &mut Cluster, registry: &Registry) -> Result<Vec<String>> {
    add_second_node(cluster).await?;
    registry.add_base(peers::BASE)?;
    let services = [
        container("sender", 0, "port: 3000"),
        container("receiver", 1, "port: 3000"),
        plain("plain-sender", 0, "port: 3000"),
        plain("plain-receiver", 1, "port: 3000"),
    ];
    let app = peers::deploy(cluster, "bulk", "", &services).await?;
    let peer = |service| Peer::new(cluster, 0, &app, service);
    let (ports, receiver) = (
        PortBlock::reserve()?,
        peer("plain-receiver").ask("/variable/PORT").await?,
    );
    let _proxies = relays::start(cluster.path(), &ports, receiver.parse()?)?;

    let mut contenders = [
        (peer("sender"), "receiver:3000".to_owned(), Vec::new()),
        (peer("plain-sender"), ports.http().to_string(), Vec::new()),
    ];
    for _ in 0..ROUNDS {
        for (sender, target, samples) in &mut contenders {
            sender
                .wait_for(&format!("/checksum/{target}/1"), "ok")
                .await?;
            let path = format!("/throughput/{target}/{MEGABYTES}");
            samples.push(sender.ask(&path).await?.parse::<f64>()?);
        }
    }
    let [fleet, haproxy] = contenders.map(|(_, _, samples)| median(samples));
    Ok(vec![
        format!("{MEGABYTES} MB on one connection, median of {ROUNDS}"),
        format!("two haproxy processes with mutual TLS: {haproxy:.0} MB/s"),
        format!(
            "containers on two nodes: {fleet:.0} MB/s ({:.2} x)",
            fleet / haproxy
        ),
    ])
}
