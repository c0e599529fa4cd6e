//! `fleet proxy`.

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::terminal::signal;
use fleet_cluster_tests::wait;
use rustix::process::Signal;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::timeout;

use super::{events_with, exits_with, read_line};

/// An argument `0:HOST:PORT` forwards a free local port to `HOST:PORT`.
pub(super) async fn forwards(cluster: &Cluster) -> Result<()> {
    let server = TcpListener::bind("127.0.0.1:0").await?;
    let not_listening = TcpSocket::new_v4()?;
    not_listening.bind("127.0.0.1:0".parse()?)?;
    let [open, closed] =
        [server.local_addr()?, not_listening.local_addr()?].map(|to| format!("0:{to}"));
    let mut proxy =
        cluster
            .cli
            .spawn(&["--timeout=170s", "proxy", "0:www:8000", &open, &closed])?;
    let mut next_address = async || {
        let line = read_line(&mut proxy.stdout).await?;
        line.split(' ').nth(1).map(str::to_owned).context(line)
    };
    let (www, open, closed) = (
        next_address().await?,
        next_address().await?,
        next_address().await?,
    );

    let mut refused = TcpStream::connect(closed).await?;
    ensure!(read_all(&mut refused).await?.is_empty());
    let warning = read_line(&mut proxy.stderr).await?;
    ensure!(warning.contains("Connection refused"), "{warning}");

    // Each direction continues after the other has been closed.
    for client_closes_first in [true, false] {
        let mut first = TcpStream::connect(&open).await?;
        let (mut second, _) = timeout(wait::DEFAULT_DEADLINE, server.accept()).await??;
        if !client_closes_first {
            std::mem::swap(&mut first, &mut second);
        }
        for text in ["request", "response"] {
            first.write_all(text.as_bytes()).await?;
            first.shutdown().await?;
            ensure!(read_all(&mut second).await? == text);
            std::mem::swap(&mut first, &mut second);
        }
    }

    futures::future::try_join_all((0..8).map(|_| get_version(&www))).await?;
    // One event is recorded for each forwarded port, not for each connection.
    let events = events_with(cluster, ": proxy to ").await?;
    ensure!(events.len() == 3, "{events:?}");
    cluster
        .cli
        .ok(&["services", "restart", "www", "--wait"])
        .await?;
    get_version(&www).await?;
    signal(&proxy, Signal::TERM)?;
    exits_with(proxy, 0).await
}

async fn get_version(address: &str) -> Result<()> {
    let mut socket = TcpStream::connect(address).await?;
    socket
        .write_all(b"GET /version HTTP/1.1\r\nHost: www\r\nConnection: close\r\n\r\n")
        .await?;
    let response = read_all(&mut socket).await?;
    ensure!(response.contains("\"one\""), "{response:?}");
    Ok(())
}

async fn read_all(socket: &mut TcpStream) -> Result<String> {
    let mut text = String::new();
    timeout(wait::DEFAULT_DEADLINE, socket.read_to_string(&mut text)).await??;
    Ok(text)
}
