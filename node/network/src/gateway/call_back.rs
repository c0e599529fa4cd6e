//! Gets TCP connections to nodes that accept none, such as workers behind NAT.
//!
//! Each gateway keeps a connection for [`Signal`]s to every gateway that it reaches. Its server can
//! ask for a further TCP connection, on which the two then have the opposite roles in TLS.

use std::{io, sync::Arc, time::Duration};

use fleet_model::{
    cluster::{network::Path, node::Role},
    ids::NodeId,
};
use tokio::{
    net::TcpStream,
    sync::{mpsc, oneshot},
};

use super::state::{Gateway, Signals};
use crate::{
    connection::Connection,
    lock,
    protocol::{Answer, Signal, Token, Verdict},
    relay::Relay,
    sockets::{KEEPALIVE, Keepalive, within},
    stream::Stream,
};

pub(super) const TIMEOUT: Duration = Duration::from_secs(3);
const MAX_QUEUED_SIGNALS: usize = 256;
/// The kernel detects a broken path within 8 s, without waking this process.
const SIGNALS_KEEPALIVE: Keepalive = Keepalive {
    idle: Duration::from_secs(4),
    interval: Duration::from_secs(1),
    probes: 4,
};
const SIGNALS_USER_TIMEOUT_MS: u32 = 8_000;

/// Connects to the gateway of `node` on the path that worked last.
pub(super) async fn connect(gateway: &Gateway, node: NodeId) -> io::Result<TcpStream> {
    let path = gateway.dialer.nodes.get().paths.get(&node).copied();
    let connect = connect_on(gateway, node, path.unwrap_or(Path::Direct));
    within(TIMEOUT, connect)
        .await
        .inspect_err(|_| gateway.probe_again.notify_waiters())
}

pub(super) async fn connect_on(
    gateway: &Gateway,
    node: NodeId,
    path: Path,
) -> io::Result<TcpStream> {
    match path {
        Path::Direct => {
            TcpStream::connect(gateway.dialer.nodes.get().gateway(node).unwrap_or_default()).await
        }
        Path::CallBack => call_back(gateway, node, None).await,
        Path::Relay(control) => {
            let signal = |token| Signal::Relay { token, to: node };
            request(gateway, &gateway.servers, control, signal).await
        }
    }
}

/// Passes a connection to the task that waits for `token`, if there is one.
pub(super) fn deliver(gateway: &Gateway, token: Token, tcp: TcpStream) {
    if let Some(waiting) = lock(&gateway.awaited).remove(&token) {
        let _ = waiting.send(tcp);
    }
}

/// Serves the connection for signals that `node` has opened.
pub(super) async fn serve_client(
    gateway: &Arc<Gateway>,
    mut connection: Connection,
    node: NodeId,
) -> io::Result<()> {
    let verdict = Verdict::Connected;
    connection.send(&Answer { verdict }).await?;
    exchange(gateway, &gateway.clients, connection, node, |signal| {
        if let Signal::Relay { token, to } = signal
            && gateway.tables().has_role(gateway.dialer.id, Role::Control)
        {
            gateway.spawn(relay(gateway.clone(), node, to, token));
        }
    })
    .await
}

/// Registers a connection in `signals`, and runs it until it fails or this gateway is replaced.
pub(super) async fn exchange(
    gateway: &Gateway,
    signals: &Signals,
    mut connection: Connection,
    node: NodeId,
    handle: impl Fn(Signal),
) -> io::Result<()> {
    SIGNALS_KEEPALIVE.apply(&connection.tcp)?;
    rustix::net::sockopt::set_tcp_user_timeout(&connection.tcp, SIGNALS_USER_TIMEOUT_MS)?;
    let (sender, mut outgoing) = mpsc::channel(MAX_QUEUED_SIGNALS);
    signals.send_modify(|all| {
        all.retain(|_, sender| !sender.is_closed());
        all.insert(node, sender);
    });
    gateway.probe_again.notify_waiters();
    loop {
        tokio::select! {
            signal = outgoing.recv() => match signal {
                Some(signal) => connection.send(&signal).await?,
                // A newer connection has taken its place.
                None => return Ok(()),
            },
            signal = connection.receive() => handle(signal?),
            () = gateway.retired.cancelled() => return Ok(()),
        }
    }
}

async fn relay(gateway: Arc<Gateway>, from: NodeId, to: NodeId, token: Token) -> io::Result<()> {
    let server = within(TIMEOUT, call_back(&gateway, to, None)).await?;
    let client = within(TIMEOUT, call_back(&gateway, from, Some(token))).await?;
    KEEPALIVE.apply(&server).and(KEEPALIVE.apply(&client))?;
    let mut relay = Relay::new([server, client].map(Stream::Tcp));
    gateway.run_relay(&mut relay, to).await
}

async fn call_back(
    gateway: &Gateway,
    node: NodeId,
    relayed: Option<Token>,
) -> io::Result<TcpStream> {
    let signal = |token| Signal::CallBack { token, relayed };
    request(gateway, &gateway.clients, node, signal).await
}

/// Sends a signal with a new token to `node`, and waits for the connection with that token.
async fn request(
    gateway: &Gateway,
    signals: &Signals,
    node: NodeId,
    signal: impl FnOnce(Token) -> Signal,
) -> io::Result<TcpStream> {
    // The node may be about to connect, for example to a gateway that has just started.
    let mut signals = signals.subscribe();
    let connected = signals.wait_for(|all| all.get(&node).is_some_and(|it| !it.is_closed()));
    let sender = connected.await.map_err(io::Error::other)?[&node].clone();
    let (token, (waiting, arrived)) = (rand::random(), oneshot::channel());
    {
        let mut awaited = lock(&gateway.awaited);
        awaited.retain(|_, waiting| !waiting.is_closed());
        awaited.insert(token, waiting);
    }
    sender.send(signal(token)).await.map_err(io::Error::other)?;
    arrived.await.map_err(io::Error::other)
}
