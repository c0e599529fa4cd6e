//! `fleet exec www true` through a relay that allows three round trips: TCP, TLS and one more.

use std::time::Duration;

use anyhow::{Result, ensure};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::{app, wait};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use super::events_with;

pub(super) async fn exec_takes_three_round_trips(cluster: &Cluster) -> Result<()> {
    // Retries, because the relay also blocks keepalives, so an attempt can fail on a slow machine.
    // A client that needs a fourth round trip fails in every attempt.
    wait::until("exec in three round trips", async || {
        timeout(Duration::from_secs(10), attempt(cluster)).await?
    })
    .await
}

async fn attempt(cluster: &Cluster) -> Result<()> {
    let sessions = async || anyhow::Ok(events_with(cluster, ": exec true").await?.len());
    let before = sessions().await?;
    let relay = TcpListener::bind("127.0.0.1:0").await?;
    // Runs in the app's directory. There, other commands make an extra call to find the app, which
    // `exec` must avoid.
    let cli = cluster.cli.in_dir(&cluster.path().join(app::APP));
    let cli = cli.with_env("FLEET_ADDRESSES", &relay.local_addr()?.to_string());
    let child = cli.spawn(&["exec", "www", "true"])?;
    let (mut client, _) = relay.accept().await?;
    let mut node = TcpStream::connect(cluster.nodes[0].api()).await?;

    // Forwards the ClientHello, which is one TLS record, and then the node's response until the
    // client sends again.
    let mut hello = vec![0; 5];
    client.read_exact(&mut hello).await?;
    hello.resize(5 + usize::from(u16::from_be_bytes([hello[3], hello[4]])), 0);
    client.read_exact(&mut hello[5..]).await?;
    node.write_all(&hello).await?;
    let ((mut from_client, mut to_client), mut byte) = (client.split(), [0]);
    tokio::select! {
        _ = copy(&mut node, &mut to_client) => {}
        _ = from_client.peek(&mut byte) => {}
    }

    // The last round trip: forwards only the client's data until the cluster has recorded the exec
    // session as an event, and only the node's data afterwards.
    let recorded = async || sessions().await.is_ok_and(|now| now > before);
    tokio::select! {
        _ = copy(&mut from_client, &mut node) => {}
        _ = wait::until_true("the event", recorded) => {}
    }
    let output = tokio::select! {
        Ok(_) = copy(&mut node, &mut to_client) => anyhow::bail!("the node closed the connection"),
        output = child.wait_with_output() => output?,
    };
    ensure!(output.status.success(), "{output:?}");
    Ok(())
}
