//! `fleet node replace-ingress`: a new process takes over the sockets, and the old one finishes its
//! requests regardless of their duration. WebSockets stay open for the drain time, and no
//! connection is refused.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::node::Node;
use fleet_cluster_tests::process::{self, Process, Role};
use fleet_cluster_tests::version_app;
use fleet_cluster_tests::websocket::{Message, WebSocket};
use fleet_cluster_tests::websocket_load::SocketRecord;
use fleet_cluster_tests::{faults, wait};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::activations::Clients;

/// How long an old process keeps WebSockets open (docs/reference/ingress.md).
const DRAIN: Duration = Duration::from_secs(30);

/// The duration of a slow upload. It exceeds the time after which a stopping process is killed, to
/// show that a replaced ingress is not killed while it has a request.
const UPLOAD_DURATION: Duration = Duration::from_secs(40);

#[tokio::test(flavor = "multi_thread")]
async fn no_request_fails() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    version_app::deploy(&cluster, &["one"]).await?;
    let clients = Clients::start(&cluster).await?;
    clients.wait_for_requests(100).await?;
    let mut upload = Upload::begin(&cluster).await?;
    let mut replaced = Vec::new();
    for node in &cluster.nodes {
        let mut old = OldIngress::replace(&cluster, node).await?;
        // The new process serves new connections, and the old one still serves this WebSocket.
        clients.wait_for_requests(100).await?;
        expect_reply(&mut old.socket).await?;
        replaced.push(old);
    }
    while replaced[0].requested.elapsed() < UPLOAD_DURATION {
        upload.send_byte().await?;
        clients.wait_for_requests(10).await?;
        replaced.iter().try_for_each(OldIngress::check_draining)?;
        ensure!(
            replaced[0].process.is_alive(),
            "the old process exited during the upload"
        );
    }
    upload.end().await?;
    let (histories, records) = clients.stop().await?;
    for (name, history) in &histories {
        println!("{name:<16} {history}");
        ensure!(history.failed() == 0, "{name}: {history}");
    }
    for record in &records {
        let old = replaced.iter().find(|old| old.address == record.ingress);
        check_lifetime(record, old.map(|old| old.requested))?;
    }
    for old in replaced {
        old.expect_exit().await?;
    }
    cluster.end()
}

/// A replaced ingress process, and a WebSocket to it that the client never closes.
struct OldIngress {
    address: SocketAddr,
    /// The time before the command that replaced it.
    requested: Instant,
    process: Process,
    socket: WebSocket,
}

impl OldIngress {
    async fn replace(cluster: &Cluster, node: &Node) -> Result<Self> {
        let mut socket = WebSocket::open(node.http(), &version_app::host(), "/").await?;
        expect_reply(&mut socket).await?;
        let old = Self {
            address: node.http(),
            requested: Instant::now(),
            process: node.process(Role::Ingress)?,
            socket,
        };
        let cli = cluster.cli_on(node);
        cli.ok(&["node", "replace-ingress"]).await?;
        let running = process::with_role(&node.processes(), Role::Ingress);
        ensure!(
            running.len() == 2 && running.contains(&old.process),
            "expected {:?} and a new process: {running:?}",
            old.process
        );
        Ok(old)
    }

    /// Within the drain time, the WebSocket must keep the process alive.
    fn check_draining(&self) -> Result<()> {
        ensure!(
            self.process.is_alive() || self.requested.elapsed() >= DRAIN,
            "the old process exited before its last client"
        );
        Ok(())
    }

    /// The process must close the WebSocket and exit without the help of the client.
    async fn expect_exit(mut self) -> Result<()> {
        let last = tokio::time::timeout(wait::DEFAULT_DEADLINE, self.socket.receive()).await;
        let last = last.context("the WebSocket is still open")??;
        ensure!(last == Message::Closed(Some(1001)), "{last:?}");
        faults::wait_for_exit(&self.process).await
    }
}

/// A request whose body is sent slowly.
struct Upload {
    stream: TcpStream,
    /// The number of bytes left to send.
    remaining: usize,
}

impl Upload {
    /// Starts the request at the first node's ingress.
    async fn begin(cluster: &Cluster) -> Result<Self> {
        let (host, remaining) = (version_app::host(), 100_000);
        let head =
            format!("POST / HTTP/1.1\r\nHost: {host}\r\nContent-Length: {remaining}\r\n\r\n");
        let mut stream = TcpStream::connect(cluster.nodes[0].http()).await?;
        stream.write_all(head.as_bytes()).await?;
        Ok(Self { stream, remaining })
    }

    async fn send_byte(&mut self) -> Result<()> {
        self.remaining -= 1;
        Ok(self.stream.write_all(b".").await?)
    }

    async fn end(mut self) -> Result<()> {
        self.stream.write_all(&vec![b'.'; self.remaining]).await?;
        let mut response = String::new();
        let read = self.stream.read_to_string(&mut response);
        tokio::time::timeout(wait::DEFAULT_DEADLINE, read).await??;
        ensure!(response.starts_with("HTTP/1.1 200 "), "{response:?}");
        Ok(())
    }
}

async fn expect_reply(socket: &mut WebSocket) -> Result<()> {
    socket.send_text("version").await?;
    let reply = tokio::time::timeout(wait::DEFAULT_DEADLINE, socket.receive()).await;
    let reply = reply.context("no reply")??;
    ensure!(reply == Message::Text("one".to_owned()), "{reply:?}");
    Ok(())
}

/// Checks that a WebSocket stayed open until the test ended, or received a close frame after the
/// drain time. `replaced` is when the replacement of its ingress was requested.
fn check_lifetime(record: &SocketRecord, replaced: Option<Instant>) -> Result<()> {
    let Some((at, message)) = &record.ended else {
        return Ok(());
    };
    let requested = replaced.context("closed although its ingress was not replaced")?;
    ensure!(
        *message == Message::Closed(Some(1001)),
        "it ended with {message:?}"
    );
    ensure!(
        *at >= requested + DRAIN,
        "it ended {:?} after its process was replaced",
        at.duration_since(requested)
    );
    Ok(())
}
