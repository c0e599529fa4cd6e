//! Nodes that consist of a gateway, and frontends that are sockets of the test.

use std::{sync::Arc, time::Duration};

use fleet_local::{config::Paths, signals::Command, trust::testing::TestAuthority};
use fleet_model::{
    cluster::{
        network::{Callers, Member, NodeTable, Path},
        node::Role,
    },
    ids::{FrontendId, NodeId},
    port::TransportPort,
};
use tempfile::TempDir;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    sync::watch,
    task::JoinHandle,
};

use crate::{
    Address, Dialer, Stream,
    files::{self, Frontend, Frontends, Nodes, Watched},
    gateway::{self, state::Gateway},
    sockets::KEEPALIVE,
};

pub(super) const ENVIRONMENT: &str = "shop/prod";
pub(super) const FRONTEND: FrontendId = FrontendId(7);
/// Nothing listens on the port of the discard service.
pub(super) const CLOSED: &str = "127.0.0.1:9";

pub(super) struct Cluster {
    pub(super) authority: TestAuthority,
    /// The id of a node is its index plus one.
    pub(super) nodes: Vec<Node>,
    pub(super) table: NodeTable,
}

pub(super) struct Node {
    pub(super) gateway: Arc<Gateway>,
    pub(super) commands: watch::Sender<Command>,
    pub(super) task: JoinHandle<()>,
    listener: Arc<std::net::TcpListener>,
    directory: Arc<TempDir>,
}

thread_local! {
    static DIRECTORIES: std::cell::RefCell<Vec<Arc<TempDir>>> = const { std::cell::RefCell::new(Vec::new()) };
}

/// Fails a test that hangs.
pub(super) fn run(test: impl Future<Output = ()>) {
    let limited = async { tokio::time::timeout(Duration::from_secs(120), test).await };
    tokio::runtime::Runtime::new()
        .unwrap()
        .block_on(limited)
        .unwrap();
    DIRECTORIES.take();
}

impl Cluster {
    /// All nodes may connect to [`ENVIRONMENT`]. The gateways have no table until `publish`.
    pub(super) fn new(roles: &[Role]) -> Self {
        let (authority, mut nodes) = (TestAuthority::new("c1"), Vec::new());
        let mut table = NodeTable::default();
        for (id, role) in (1..).zip(roles) {
            let directory = TempDir::new().unwrap();
            let (trust, paths) = (
                authority.node(id, &[role.as_str()]),
                Paths::new(directory.path()),
            );
            let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
            let member = Member {
                roles: [*role].into(),
                gateway: Some(listener.local_addr().unwrap().to_string()),
                ..Member::default()
            };
            table.nodes.insert(NodeId(id), member);
            let dialer = Dialer::new(trust, paths, "127.0.0.1", KEEPALIVE);
            nodes.push(Node::start(dialer, listener.into(), directory.into()));
        }
        let callers = Callers {
            nodes: table.nodes.keys().copied().collect(),
        };
        table.callers.insert(ENVIRONMENT.into(), callers);
        Self {
            authority,
            nodes,
            table,
        }
    }

    pub(super) fn of_two_workers() -> Self {
        let cluster = Self::new(&[Role::Worker; 2]);
        cluster.publish();
        cluster
    }

    pub(super) fn publish(&self) {
        for node in &self.nodes {
            node.gateway
                .change_nodes(|nodes| nodes.merge(1, &self.table));
        }
    }

    pub(super) fn member(&mut self, id: u64) -> &mut Member {
        self.table.nodes.get_mut(&NodeId(id)).unwrap()
    }
}

impl Drop for Node {
    /// Its gateway may still write files, which would keep the directory from being removed.
    fn drop(&mut self) {
        DIRECTORIES.with_borrow_mut(|all| all.push(self.directory.clone()));
    }
}

impl Node {
    fn start(
        dialer: Arc<Dialer>,
        listener: Arc<std::net::TcpListener>,
        directory: Arc<TempDir>,
    ) -> Self {
        listener.set_nonblocking(true).unwrap();
        let gateway = Gateway::new(dialer, listener.local_addr().unwrap().to_string());
        let socket = TcpListener::from_std(listener.try_clone().unwrap()).unwrap();
        let commands = watch::Sender::default();
        let task = tokio::spawn(gateway::serve(&gateway, socket, commands.subscribe()).unwrap());
        Self {
            gateway,
            commands,
            task,
            listener,
            directory,
        }
    }

    /// Starts another gateway with the same socket and files, once the table of nodes is among them.
    pub(super) async fn successor(&self) -> Self {
        let old = &self.gateway.dialer;
        let stored = Watched::<Nodes>::new(old.paths.node_table());
        while stored.get().table != old.nodes.get().table {
            tokio::task::yield_now().await;
        }
        let dialer = Dialer::new(old.trust.clone(), old.paths.clone(), "127.0.0.1", KEEPALIVE);
        Self::start(dialer, self.listener.clone(), self.directory.clone())
    }

    /// Makes `frontend` the only one of this node.
    pub(super) fn set_frontend(&self, frontend: Frontend) {
        let all = [(FRONTEND, frontend)].into();
        files::write(
            &self.gateway.dialer.paths.frontend_table(),
            &Frontends { all },
        )
        .unwrap();
    }

    pub(super) fn publish_port(&self, port: TransportPort, is_resource: bool) -> Address {
        self.set_frontend(Frontend {
            environment: ENVIRONMENT.into(),
            is_resource,
            host: "127.0.0.1".into(),
            ports: [port].into(),
            ..Frontend::default()
        });
        let address: Address = format!("127.0.0.1:{}", port.number).parse().unwrap();
        address.on(self.gateway.dialer.id.0, FRONTEND.0)
    }

    pub(super) async fn listen(&self) -> (TcpListener, Address) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = TransportPort::tcp(listener.local_addr().unwrap().port());
        (listener, self.publish_port(port, false))
    }

    /// Returns both ends of a new stream.
    pub(super) async fn connect(
        &self,
        (listener, address): &(TcpListener, Address),
    ) -> (Stream, TcpStream) {
        let client = self.gateway.dialer.connect(address).await.unwrap();
        (client, listener.accept().await.unwrap().0)
    }

    pub(super) async fn error_of(&self, address: &Address) -> std::io::ErrorKind {
        self.gateway
            .dialer
            .connect(address)
            .await
            .unwrap_err()
            .kind()
    }

    pub(super) async fn wait_for_path(&self, node: u64, path: Option<Path>) {
        let mut report = self.gateway.report.subscribe();
        let found = report.wait_for(|it| {
            it.probes
                .get(&NodeId(node))
                .is_some_and(|it| it.path == path)
        });
        found.await.unwrap();
    }
}

/// The server speaks first, as in MySQL.
pub(super) async fn assert_connected(
    client: &mut (impl AsyncRead + AsyncWrite + Unpin),
    server: &mut TcpStream,
) {
    server.write_u8(1).await.unwrap();
    assert_eq!(client.read_u8().await.unwrap(), 1);
    client.write_u8(2).await.unwrap();
    client.flush().await.unwrap();
    assert_eq!(server.read_u8().await.unwrap(), 2);
}

/// Returns the data that precedes the reset.
pub(super) async fn read_until_reset(stream: &mut (impl AsyncRead + Unpin)) -> Vec<u8> {
    let mut data = Vec::new();
    let error = stream.read_to_end(&mut data).await.unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset);
    data
}
