//! The throughput of one connection between two nodes, and between two haproxy processes.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result};
use fleet_trust::{NodeKey, certificates_to_pem, key_to_pem};

use super::{add_second_node, median};
use crate::cluster::Cluster;
use crate::images::Registry;
use crate::peers::{self, Peer, container, plain};
use crate::ports::PortBlock;
use crate::programs::{KillOnDrop, installed};

const ROUNDS: usize = 7;
const MEGABYTES: usize = 1000;

/// One connection uses one thread. The default buffer of 16 KiB would need more system calls.
const HAPROXY: &str = "global
    nbthread 1
    maxconn 100
    tune.bufsize 262144
defaults
    mode tcp
    timeout connect 10s
    timeout client 60s
    timeout server 60s
listen bulk
";
const MUTUAL_TLS: &str = "ssl crt both.pem ca-file both.pem verify required ssl-min-ver TLSv1.3 \
                          ciphersuites TLS_AES_128_GCM_SHA256";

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
    let _proxies = start_proxies(cluster.path(), &ports, &receiver)?;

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

/// Starts a pair that leads from `ports.http()` to the loopback port `receiver`.
fn start_proxies(dir: &Path, ports: &PortBlock, receiver: &str) -> Result<[KillOnDrop; 2]> {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let certificate =
        rcgen::CertificateParams::new(["bench.test".to_owned()])?.self_signed(&key)?;
    let key = key_to_pem(&NodeKey::from_pkcs8(&key.serialize_der())?);
    std::fs::write(
        dir.join("both.pem"),
        certificates_to_pem([certificate.der()]) + &key,
    )?;
    let start = |file: &str, from: &str, to: &str| {
        std::fs::write(
            dir.join(file),
            format!("{HAPROXY}    bind {from}\n    server next {to}\n"),
        )?;
        let mut haproxy = Command::new(installed("haproxy").context("haproxy is not installed")?);
        anyhow::Ok(KillOnDrop(
            haproxy.args(["-db", "-f", file]).current_dir(dir).spawn()?,
        ))
    };
    let between = format!("{} {MUTUAL_TLS}", ports.https());
    Ok([
        start("server.cfg", &between, &format!("127.0.0.1:{receiver}"))?,
        start("client.cfg", &ports.http().to_string(), &between)?,
    ])
}
