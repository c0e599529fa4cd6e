//! The SSH port of a node. On a control node, the control process serves it.
//!
//! The host names of an environment resolve to ingress nodes. If such a node is not a control node,
//! its agent relays each connection, still encrypted, to a control node.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use fleet_model::cluster::node::Role;
use fleet_proto::internal::{SshBytes, ssh_relay_client::SshRelayClient};
use fleet_trust::ExpectedPeer;
use tokio::{
    io::{AsyncRead, AsyncWrite, DuplexStream},
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_stream::{Stream, StreamExt as _};
use tokio_util::io::{ReaderStream, StreamReader};
use tonic::{Request, Streaming, transport};

use crate::config::{Endpoint, Node};

/// The metadata key for the client's IP address on a relayed connection.
pub const CLIENT_ADDRESS_METADATA: &str = "fleet-client-address";

/// The limit for open sockets. It is higher than the SSH server's own limit, so that the server,
/// which can tell users from idle connections, decides which to close.
const MAX_SOCKETS: usize = 2 * fleet_ssh::MAX_CONNECTIONS;
const BUFFER_BYTES: usize = 64 << 10;
const BIND_INTERVAL: Duration = Duration::from_secs(5);
/// The time limit for a control node to accept a connection, and to respond to a ping.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Binds `address`, and retries after any error, such as a port that is in use. The node works
/// without SSH meanwhile.
pub async fn bind(address: SocketAddr) -> TcpListener {
    let mut warned = false;
    loop {
        match TcpListener::bind(address).await {
            Ok(listener) => return listener,
            Err(_) if warned => {}
            Err(error) => {
                tracing::warn!(%address, %error, "cannot listen for SSH; free the port or set ssh_listen")
            }
        }
        warned = true;
        sleep(BIND_INTERVAL).await;
    }
}

/// Serves each connection in a task, until dropped.
pub async fn accept<F>(listener: TcpListener, serve: impl Fn(TcpStream, IpAddr) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < MAX_SOCKETS => match accepted {
                Ok((socket, client)) => {
                    let _ = socket.set_nodelay(true);
                    connections.spawn(serve(socket, client.ip().to_canonical()));
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept an SSH connection");
                    sleep(Duration::from_secs(1)).await;
                }
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

/// Relays connections if the node's roles require it. Never returns.
pub async fn relay(node: &Node) {
    let roles = &node.settings.roles;
    let needed = roles.has(Role::Ingress) && !roles.has(Role::Control);
    let Some(address) = node.settings.ssh_listen.filter(|_| needed) else {
        return std::future::pending().await;
    };
    let node = Arc::new(node.clone());
    let serve = |socket, client| relay_connection(node.clone(), socket, client);
    accept(bind(address).await, serve).await;
}

async fn relay_connection(node: Arc<Node>, mut socket: TcpStream, client: IpAddr) {
    for control in node.control_addresses() {
        match connect(&node, &control, client).await {
            Ok((mut from_server, mut to_server)) => {
                let (mut from_client, mut to_client) = socket.split();
                // SSH does not use half-closed connections.
                tokio::select! {
                    _ = tokio::io::copy(&mut from_client, &mut to_server) => {}
                    _ = tokio::io::copy(&mut from_server, &mut to_client) => {}
                }
                return;
            }
            Err(error) => tracing::debug!(%control, %error, "cannot relay an SSH connection"),
        }
    }
}

async fn connect(
    node: &Node,
    control: &Endpoint,
    client: IpAddr,
) -> anyhow::Result<(impl AsyncRead + use<>, impl AsyncWrite + use<>)> {
    let endpoint = transport::Endpoint::from_shared(control.uri())?
        .http2_keep_alive_interval(TIMEOUT)
        .keep_alive_timeout(TIMEOUT);
    let mut service =
        SshRelayClient::new(node.trust.connect_lazy(&endpoint, ExpectedPeer::Control));
    let (writer, messages) = message_writer();
    let mut request = Request::new(messages);
    request
        .metadata_mut()
        .insert(CLIENT_ADDRESS_METADATA, client.to_string().parse()?);
    let response = timeout(TIMEOUT, service.relay(request)).await??;
    Ok((message_reader(response.into_inner()), writer))
}

/// Returns the bytes of the gRPC messages of a relayed connection as one stream.
pub fn message_reader(messages: Streaming<SshBytes>) -> impl AsyncRead {
    StreamReader::new(messages.map(|message| {
        message
            .map(|message| message.data)
            .map_err(io::Error::other)
    }))
}

/// Returns a writer and a stream of gRPC messages that carry the written bytes. The stream ends
/// when the writer is dropped.
pub fn message_writer() -> (DuplexStream, impl Stream<Item = SshBytes>) {
    let (writer, reader) = tokio::io::duplex(BUFFER_BYTES);
    let chunks = ReaderStream::with_capacity(reader, BUFFER_BYTES);
    (
        writer,
        chunks.map_while(|data| Some(SshBytes { data: data.ok()? })),
    )
}
