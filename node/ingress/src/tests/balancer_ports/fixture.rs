//! An ingress with one balancer, and echo servers as its upstreams.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use fleet_proto::internal::{self as wire, backend::Protocol};
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpSocket, UdpSocket};
use tokio_util::task::AbortOnDropHandle;

use crate::tests::control::MockControl;
use crate::tests::harness::{Ingress, Setup, TIMEOUT, environment};

/// Returns what it receives, followed by its id as one byte. Over TCP, the id is sent after the
/// client has closed its side.
pub(super) struct Echo {
    pub(super) backend: wire::Backend,
    _task: AbortOnDropHandle<()>,
}

impl Echo {
    pub(super) async fn tcp(id: u8) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let backend = backend(id, listener.local_addr().unwrap(), Protocol::Tcp);
        let task = tokio::spawn(async move {
            loop {
                let (mut stream, _) = listener.accept().await.unwrap();
                tokio::spawn(async move {
                    let (mut read, mut write) = stream.split();
                    tokio::io::copy(&mut read, &mut write).await?;
                    write.write_u8(id).await
                });
            }
        });
        let _task = AbortOnDropHandle::new(task);
        Self { backend, _task }
    }

    pub(super) async fn udp(id: u8) -> Self {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let backend = backend(id, socket.local_addr().unwrap(), Protocol::Udp);
        let task = tokio::spawn(async move {
            let mut buffer = vec![0; 1 << 16];
            loop {
                let (length, peer) = socket.recv_from(&mut buffer).await.unwrap();
                buffer[length] = id;
                socket.send_to(&buffer[..=length], peer).await.unwrap();
            }
        });
        let _task = AbortOnDropHandle::new(task);
        Self { backend, _task }
    }
}

pub(crate) fn backend(id: u8, address: SocketAddr, protocol: Protocol) -> wire::Backend {
    wire::Backend {
        frontend_id: id.into(),
        address: address.to_string(),
        protocol: protocol.into(),
        ..Default::default()
    }
}

/// Returns a socket that is bound but does not listen. The kernel gives its port to no other test,
/// connections to it are refused, and the ingress can still listen on it.
pub(crate) fn reserve_port() -> TcpSocket {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    socket
}

pub(crate) struct Balancer {
    pub(super) control: MockControl,
    pub(super) setup: Setup,
    pub(crate) address: SocketAddr,
    /// Changes reach a running ingress with the next [`Balancer::apply`].
    pub(super) routes: wire::EnvironmentRoutes,
    version: u64,
    _reserved: TcpSocket,
}

impl Balancer {
    /// The protocol of the port is that of the first backend.
    pub(crate) async fn new(backends: &[&wire::Backend]) -> Self {
        let control = MockControl::start().await;
        let reserved = reserve_port();
        let address = reserved.local_addr().unwrap();
        let mut routes = environment("prod", &[], Vec::new());
        routes.balancers.push(wire::BalancerRoute {
            name: "echo".to_owned(),
            port: Some(wire::ListenPort {
                number: address.port().into(),
                udp: backends[0].protocol() == Protocol::Udp,
            }),
            pool: Some(wire::ReleasePool {
                backends: backends.iter().copied().cloned().collect(),
                drain_ms: Some(600_000),
                ..wire::ReleasePool::default()
            }),
        });
        Self {
            setup: Setup::new(&[&control]),
            control,
            address,
            routes,
            version: 1,
            _reserved: reserved,
        }
    }

    pub(super) fn pool(&mut self) -> &mut wire::ReleasePool {
        self.routes.balancers[0].pool.as_mut().unwrap()
    }

    /// Starts an ingress, and waits until it has opened its ports.
    pub(crate) async fn start(&self) -> Ingress {
        self.control.set_table(self.table());
        let ingress = self.setup.start();
        wait_until(async || ingress.ready.load(std::sync::atomic::Ordering::SeqCst)).await;
        ingress
    }

    pub(super) async fn apply(&mut self) -> wire::IngressStatus {
        self.version += 1;
        self.control.send_table(self.table());
        self.control.wait_until_applied(self.version).await
    }

    pub(super) fn listen_on(&mut self, address: impl Into<IpAddr>) {
        self.setup.balancer_options.address = address.into();
    }

    pub(super) fn table(&self) -> wire::RouteTable {
        wire::RouteTable {
            generation: self.version,
            environments: vec![self.routes.clone()],
            tls: None,
        }
    }
}

pub(crate) async fn with_timeout<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, future)
        .await
        .expect("timed out")
}

pub(crate) async fn wait_until(mut condition: impl AsyncFnMut() -> bool) {
    let mut ticks = tokio::time::interval(Duration::from_millis(10));
    with_timeout(async {
        while !condition().await {
            ticks.tick().await;
        }
    })
    .await;
}
