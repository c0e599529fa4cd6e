//! `fleet node replace-ingress`: a new process takes over the sockets, and the old one finishes its
//! requests regardless of their duration. WebSockets stay open for the drain time, and no
//! connection is refused.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::process::{self, Role};
use fleet_cluster_tests::sockets::Life;
use fleet_cluster_tests::version_app;
use fleet_cluster_tests::websocket::{Heard, WebSocket};
use fleet_cluster_tests::{faults, wait};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::activations::Clients;

/// How long an old process keeps WebSockets open (docs/ingress.md).
const DRAIN: Duration = Duration::from_secs(30);

/// Longer than the time after which a stopped process is killed. A replaced process must not be.
const LONG: Duration = Duration::from_secs(40);

#[tokio::test(flavor = "multi_thread")]
async fn no_request_fails() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    version_app::deploy(&cluster, &["one"]).await?;
    let clients = Clients::start(&cluster).await?;
    clients.more(100).await?;
    let mut upload = Upload::begin(&cluster).await?;
    let mut replaced = Vec::new();
    for node in &cluster.nodes {
        let mut socket = WebSocket::open(node.http(), &version_app::host(), "/").await?;
        heard(&mut socket).await?;
        let (asked, before) = (Instant::now(), node.process(Role::Ingress)?);
        cluster.local(node).ok(&["node", "replace-ingress"]).await?;
        let serving = process::with_role(&node.processes(), Role::Ingress);
        ensure!(
            serving.iter().any(|process| process.pid != before.pid),
            "only {serving:?}"
        );
        // The new process serves new connections, and the old one still serves this WebSocket.
        clients.more(100).await?;
        heard(&mut socket).await?;
        replaced.push((node.http(), asked, before, socket));
    }
    while replaced[0].1.elapsed() < LONG {
        upload.goes_on().await?;
        clients.more(10).await?;
    }
    upload.end().await?;
    let (histories, lives) = clients.stop().await?;
    for (name, history) in &histories {
        println!("{name:<16} {history}");
        ensure!(history.failed() == 0, "{name}: {history}");
    }
    for life in &lives {
        let its = replaced.iter().find(|(at, ..)| *at == life.ingress);
        lived_as_long_as_it_should(life, its.map(|(_, asked, ..)| *asked))?;
    }
    for (_, asked, before, socket) in replaced {
        // The old process waits for its last client, which disconnects now.
        let alive = before.is_alive();
        ensure!(
            alive || asked.elapsed() >= DRAIN,
            "it left its client behind"
        );
        drop(socket);
        faults::gone(&before).await?;
    }
    cluster.end()
}

/// A request whose body is sent slowly.
struct Upload {
    stream: TcpStream,
    /// The number of bytes left to send.
    owed: usize,
}

impl Upload {
    /// Starts the request at the first node's ingress.
    async fn begin(cluster: &Cluster) -> Result<Self> {
        let (host, owed) = (version_app::host(), 100_000);
        let head = format!("POST / HTTP/1.1\r\nHost: {host}\r\nContent-Length: {owed}\r\n\r\n");
        let mut stream = TcpStream::connect(cluster.nodes[0].http()).await?;
        stream.write_all(head.as_bytes()).await?;
        Ok(Self { stream, owed })
    }

    async fn goes_on(&mut self) -> Result<()> {
        self.owed -= 1;
        Ok(self.stream.write_all(b".").await?)
    }

    async fn end(mut self) -> Result<()> {
        self.stream.write_all(&vec![b'.'; self.owed]).await?;
        let mut answer = String::new();
        let read = self.stream.read_to_string(&mut answer);
        tokio::time::timeout(wait::GENEROUS, read).await??;
        ensure!(answer.starts_with("HTTP/1.1 200 "), "{answer:?}");
        Ok(())
    }
}

async fn heard(socket: &mut WebSocket) -> Result<()> {
    socket.say("who?").await?;
    let heard = tokio::time::timeout(wait::GENEROUS, socket.hear()).await;
    let heard = heard.context("no answer")??;
    ensure!(heard == Heard::Text("one".to_owned()), "{heard:?}");
    Ok(())
}

/// A WebSocket stays open until the test ends, or it receives a close frame after the drain time.
fn lived_as_long_as_it_should(life: &Life, replaced: Option<Instant>) -> Result<()> {
    let Some((at, how)) = &life.ended else {
        return Ok(());
    };
    let asked = replaced.context("its process stayed")?;
    ensure!(*how == Heard::Closed(Some(1001)), "it ended by {how:?}");
    ensure!(
        *at >= asked + DRAIN,
        "it ended {:?} after its process was replaced",
        at.duration_since(asked)
    );
    Ok(())
}
