//! Connects to frontends: directly on this node, and through their gateway on another.

use std::{
    collections::HashMap,
    io,
    pin::pin,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use fleet_local::{config::Paths, trust::Trust};
use fleet_model::{
    cluster::network::Path,
    ids::{FrontendId, NodeId},
    port::TransportPort,
};
use futures::future::{Either, select};
use tokio::{
    net::TcpStream,
    time::{sleep, timeout},
};

use crate::{
    address::Address,
    connection::Connection,
    datagrams::Datagrams,
    files::{Frontends, Nodes, Watched},
    flows::Channel,
    handoff::Keepers,
    local, lock,
    pool::Pool,
    protocol::{Request, Verdict},
    sockets::{ERROR_PAUSE, Keepalive, within},
    stream::Stream,
    tunnel::Tunnel,
};

/// A pooled connection or a keeper that has not answered in this time is bypassed.
const STALLED_AFTER: Duration = Duration::from_millis(500);
const FLOWS_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// UDP tolerates loss, so a connection that does not deliver is replaced instead of awaited.
const FLOWS_USER_TIMEOUT_MS: u32 = 10_000;

/// Its methods have no timeout of their own. They send nothing to the frontend, so a caller can try
/// another one after any error.
#[derive(Debug)]
pub struct Dialer {
    pub(crate) id: NodeId,
    pub(crate) trust: Trust,
    pub(crate) paths: Paths,
    pub(crate) nodes: Watched<Nodes>,
    pub(crate) frontends: Watched<Frontends>,
    /// The advertised host of this node.
    host: String,
    keepalive: Keepalive,
    keepers: Keepers,
    pools: Mutex<HashMap<NodeId, Arc<Pool>>>,
    channels: Mutex<HashMap<Address, Weak<Channel>>>,
}

enum Route {
    /// This node, at this host.
    Local(String),
    Tunnel(NodeId, FrontendId),
}

impl Dialer {
    /// `keepalive` applies to connections to other machines.
    #[must_use]
    pub fn new(trust: Trust, paths: Paths, host: &str, keepalive: Keepalive) -> Arc<Self> {
        Arc::new(Self {
            id: NodeId(trust.credentials().name().node),
            nodes: Watched::new(paths.node_table()),
            frontends: Watched::new(paths.frontend_table()),
            keepers: Keepers::new(paths.port_sockets()),
            trust,
            paths,
            host: host.to_owned(),
            keepalive,
            pools: Mutex::default(),
            channels: Mutex::default(),
        })
    }

    pub async fn connect(&self, address: &Address) -> io::Result<Stream> {
        let port = address.endpoint.port();
        match self.route(address, TransportPort::tcp(port))? {
            Route::Local(host) => self.connect_locally(&host, port).await.map(Stream::Tcp),
            Route::Tunnel(node, frontend) => {
                self.tunnel(node, Request::Stream(frontend, port)).await
            }
        }
    }

    pub async fn connect_udp(self: &Arc<Self>, address: &Address) -> io::Result<Datagrams> {
        let port = address.endpoint.port();
        let (node, frontend) = match self.route(address, TransportPort::udp(port))? {
            Route::Local(host) => return Datagrams::direct(&host, port).await,
            Route::Tunnel(node, frontend) => (node, frontend),
        };
        let mut channels = lock(&self.channels);
        let existing = channels.get(address).and_then(Weak::upgrade);
        let channel = existing.filter(|it| it.is_open()).unwrap_or_else(|| {
            let dialer = self.clone();
            let channel = Channel::start(within(FLOWS_CONNECT_TIMEOUT, async move {
                let (connection, _) = dialer.open(node, Request::Flows(frontend, port)).await?;
                rustix::net::sockopt::set_tcp_user_timeout(&connection.tcp, FLOWS_USER_TIMEOUT_MS)?;
                Ok(connection)
            }));
            channels.retain(|_, channel| channel.strong_count() > 0);
            channels.insert(address.clone(), Arc::downgrade(&channel));
            channel
        });
        Ok(Datagrams::Tunnel(channel.new_flow()))
    }

    /// Returns the content of an artefact that another worker offers. The caller must verify it.
    pub async fn artefact(&self, node: NodeId, number: u64) -> io::Result<Stream> {
        self.tunnel(node, Request::Artefact(number)).await
    }

    /// Connects to a port of a container that has no port of the node.
    pub(crate) async fn connect_any_port(
        &self,
        node: NodeId,
        frontend: FrontendId,
        port: u16,
    ) -> io::Result<Stream> {
        if node != self.id {
            return self.tunnel(node, Request::AnyPort(frontend, port)).await;
        }
        self.keepers.any_port(frontend, port).await.map(Stream::Tcp)
    }

    pub(crate) async fn connect_locally(&self, host: &str, port: u16) -> io::Result<TcpStream> {
        // A keeper does not answer while it is frozen for a snapshot, but its port has a backlog.
        if let Ok(tcp) = within(STALLED_AFTER, self.keepers.node_port(port)).await {
            return Ok(tcp);
        }
        let tcp = TcpStream::connect((host, port)).await?;
        self.keepalive.apply(&tcp)?;
        Ok(tcp)
    }

    /// Fails unless the gateway at the other end of `tcp` proves that it is `node`.
    pub(crate) async fn handshake(&self, tcp: TcpStream, node: NodeId) -> io::Result<Connection> {
        self.keepalive.apply(&tcp)?;
        let credentials = self.trust.credentials();
        let handshake = Box::pin(fleet_trust::gateway::connect(&credentials, tcp, node.0));
        handshake.await.map(Connection::new)
    }

    fn route(&self, address: &Address, port: TransportPort) -> io::Result<Route> {
        let host = address.endpoint.host();
        Ok(match address.owner {
            None if host == self.host => Route::Local(host.to_owned()),
            Some((node, id)) if node == self.id => match self.frontends.get().all.get(&id) {
                Some(frontend) if frontend.ports.contains(&port) => {
                    Route::Local(frontend.host.clone())
                }
                _ => return Err(io::ErrorKind::ConnectionRefused.into()),
            },
            Some((node, id)) => Route::Tunnel(node, id),
            // Nothing connects to another node in plain text.
            None => return Err(io::ErrorKind::ConnectionRefused.into()),
        })
    }

    async fn tunnel(&self, node: NodeId, request: Request) -> io::Result<Stream> {
        let (connection, pool) = self.open(node, request).await?;
        Ok(Stream::Tunnel(Tunnel::new(connection, Some(pool))))
    }

    async fn open(&self, node: NodeId, request: Request) -> io::Result<(Connection, Arc<Pool>)> {
        let (nodes, pool) = self.find(node).await;
        let fresh = || Box::pin(self.ask_on_new_connection(&nodes, node, request));
        let (connection, verdict) = match pool.take() {
            None => fresh().await?,
            Some(connection) => {
                let mut pooled = pin!(connection.ask(request));
                match timeout(STALLED_AFTER, &mut pooled).await {
                    Ok(Ok(answered)) => answered,
                    Ok(Err(_)) => fresh().await?,
                    // A NAT may have forgotten it, or the gateway is still delivering the end of
                    // its last stream.
                    Err(_) => match select(pooled, fresh()).await {
                        Either::Left((Err(_), fresh)) => fresh.await?,
                        Either::Right((Err(_), pooled)) => pooled.await?,
                        Either::Left((result, _)) | Either::Right((result, _)) => result?,
                    },
                }
            }
        };
        match verdict.check() {
            Ok(()) => Ok((connection, pool)),
            Err(error) => {
                pool.put(connection);
                Err(error)
            }
        }
    }

    /// Waits until the gateway of `node` is known. A route can arrive before a new node's address.
    async fn find(&self, node: NodeId) -> (Arc<Nodes>, Arc<Pool>) {
        let mut nodes = self.nodes.get();
        while nodes.gateway(node).is_none() {
            sleep(ERROR_PAUSE).await;
            nodes = self.nodes.get();
        }
        let mut pools = lock(&self.pools);
        if !pools.contains_key(&node) {
            pools.retain(|id, _| nodes.table.nodes.contains_key(id));
        }
        let pool = pools
            .entry(node)
            .or_insert_with(|| Pool::start(self.keepalive.idle));
        (nodes, pool.clone())
    }

    async fn ask_on_new_connection(
        &self,
        nodes: &Nodes,
        node: NodeId,
        request: Request,
    ) -> io::Result<(Connection, Verdict)> {
        use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
        let attempt = || async {
            let tcp = match nodes.paths.get(&node) {
                None | Some(Path::Direct) => {
                    TcpStream::connect(nodes.gateway(node).unwrap_or_default()).await?
                }
                Some(_) => local::indirect(&self.paths.gateway_socket(), node).await?,
            };
            self.handshake(tcp, node).await?.ask(request).await
        };
        match attempt().await {
            // If the gateway has died, the next connection waits in the backlog for its replacement.
            Err(error) if matches!(error.kind(), BrokenPipe | ConnectionReset | UnexpectedEof) => {
                attempt().await
            }
            result => result,
        }
    }
}
