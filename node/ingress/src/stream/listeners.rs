//! Keeps one socket open for each port of a balancer in the route table.
//!
//! When an ingress process is replaced, it passes these sockets to its successor (see `takeover`).

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::ops::RangeInclusive;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fleet_proto::internal::{ListenError, ListenPort};
use rustix::net::{SocketType, sockopt};
use rustix::process::{Resource, getrlimit};
use tokio::net::{UnixListener, UnixStream};
use tokio_util::task::AbortOnDropHandle;

use super::datagram_socket::DatagramSocket;
use super::forwarder::Forwarder;
use super::{takeover, tcp, udp};
use crate::config::Settings;
use crate::limit;
use crate::limit::quota::Quota;
use crate::limit::slots::Slots;
use crate::lock;
use crate::net::listener;
use crate::observe::{PortMetrics, PortStats};
use crate::proxy::Proxy;
use crate::server::listen::Server;

/// The interval of attempts to open a port that is not available.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Where balancers may listen.
#[derive(Clone, Debug)]
pub struct BalancerOptions {
    pub address: IpAddr,
    /// The ports that the node needs itself, with the names of their settings. Balancers may not
    /// use them, because a balancer could take such a port while the process that uses it restarts.
    pub reserved_tcp: Vec<(RangeInclusive<u32>, &'static str)>,
    pub reserved_udp: Vec<(RangeInclusive<u32>, &'static str)>,
    /// The limit for TCP connections, and separately for UDP flows. One port can have half of it.
    pub max_connections: usize,
}

impl From<&Settings> for BalancerOptions {
    fn from(settings: &Settings) -> Self {
        let frontends = settings.frontend_ports;
        let frontends = (frontends.first()..=frontends.last(), "frontend_ports");
        let gateway = settings.preferred_gateway_port();
        let gateway = gateway.map(|port| (settings.api_listen.ip(), port).into());
        let listeners = [
            (gateway, 1, "gateway_port"),
            (Some(settings.api_listen), 1, "api_listen"),
            (Some(settings.http_listen), 1, "http_listen"),
            (settings.https_listen, 1, "https_listen"),
            (settings.ssh_listen, 1, "ssh_listen"),
            (settings.dns_listen, 1, "dns_listen"),
            // Two ports, because the control process serves its metrics on the next one.
            (settings.metrics_listen, 2, "metrics_listen"),
        ];
        let listeners = listeners
            .into_iter()
            .filter_map(|(address, count, setting)| {
                let first = u32::from(address?.port());
                Some((first..=first + count - 1, setting))
            });
        // A TCP connection needs two descriptors and a UDP flow needs one. Dividing by 6 therefore
        // keeps half of all descriptors free for HTTP.
        let descriptors = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let max_by_descriptors = usize::try_from(descriptors / 6).unwrap_or(usize::MAX);
        Self {
            max_connections: max_by_descriptors.min(limit::MAX_BALANCER_CONNECTIONS),
            address: settings.http_listen.ip(),
            reserved_tcp: listeners.chain([frontends.clone()]).collect(),
            reserved_udp: vec![frontends],
        }
    }
}

pub(crate) struct BalancerListeners {
    options: BalancerOptions,
    /// The directory of the Unix socket over which the listening sockets are passed to a successor.
    directory: PathBuf,
    proxy: Arc<Proxy>,
    server: Arc<Server>,
    tcp_slots: Slots,
    udp_slots: Slots,
    queued_bytes: Quota,
    ports: Mutex<HashMap<ListenPort, Port>>,
}

struct Port {
    stats: Arc<PortStats>,
    /// The error is a message for the user.
    listener: Result<Listener, String>,
}

struct Listener {
    socket: Arc<OwnedFd>,
    task: AbortOnDropHandle<()>,
}

impl BalancerListeners {
    pub(crate) fn new(
        options: BalancerOptions,
        directory: PathBuf,
        proxy: Arc<Proxy>,
        server: Arc<Server>,
    ) -> Self {
        Self {
            tcp_slots: Slots::new(options.max_connections),
            udp_slots: Slots::new(options.max_connections),
            options,
            directory,
            proxy,
            server,
            queued_bytes: Quota::new(limit::MAX_QUEUED_DATAGRAM_BYTES),
            ports: Mutex::default(),
        }
    }

    /// Opens the ports of the current table, with the sockets of the previous process if it has
    /// them. The returned task opens and closes ports when the table changes.
    pub(crate) async fn start(self: &Arc<Self>) -> AbortOnDropHandle<()> {
        let inherited = takeover::request(&self.directory).await.into_iter();
        let inherited = inherited.filter_map(|socket| Some((self.port_of(&socket)?, socket)));
        self.reconcile(inherited.collect());
        let takeover_listener = takeover::listen(&self.directory).inspect_err(|error| {
            tracing::warn!(%error, "the next ingress process cannot take over the ports of balancers");
        });
        AbortOnDropHandle::new(tokio::spawn(Arc::clone(self).run(takeover_listener.ok())))
    }

    async fn run(self: Arc<Self>, takeover_listener: Option<UnixListener>) {
        loop {
            let retry = lock(&self.ports)
                .values()
                .any(|port| port.listener.is_err());
            tokio::select! {
                () = self.proxy.router.installed() => {}
                () = tokio::time::sleep(RETRY_INTERVAL), if retry => {}
                Some(accepted) = async { Some(takeover_listener.as_ref()?.accept().await) } => match accepted {
                    Ok((successor, _)) => self.hand_over(successor).await,
                    Err(error) => listener::back_off(&error).await,
                },
            }
            self.reconcile(HashMap::new());
        }
    }

    /// Stops accepting. When it returns, `Server::connections` tracks every accepted connection.
    /// `task` is the result of [`Self::start`].
    pub(crate) async fn stop(&self, task: AbortOnDropHandle<()>) {
        task.abort();
        let _ = task.await;
        let ports = std::mem::take(&mut *lock(&self.ports));
        for listener in ports.into_values().flat_map(|port| port.listener) {
            listener.task.abort();
            let _ = listener.task.await;
        }
    }

    async fn hand_over(&self, successor: UnixStream) {
        let socket = |port: &Port| Some(Arc::clone(&port.listener.as_ref().ok()?.socket));
        let sockets: Vec<_> = lock(&self.ports).values().filter_map(socket).collect();
        if let Err(error) = takeover::send(successor, &sockets).await {
            tracing::warn!(%error, "failed to pass the ports of balancers to another process");
        }
    }

    fn reconcile(&self, mut inherited: HashMap<ListenPort, OwnedFd>) {
        let table = self.proxy.router.current.load();
        let mut ports = lock(&self.ports);
        ports.retain(|port, _| table.ports.contains_key(port));
        for &port in table.ports.keys() {
            // `None` for a new port, `Some(None)` for an open one, and `Some(Some(_))` if the last
            // attempt to open it failed.
            let previous_error = ports.get(&port).map(|known| known.listener.as_ref().err());
            if previous_error == Some(None) {
                continue;
            }
            let stats = Arc::default();
            let listener = self.open(port, inherited.remove(&port), &stats);
            if let Err(error) = &listener
                && previous_error != Some(Some(error))
            {
                tracing::warn!(
                    port = label(port),
                    error,
                    "failed to open the port of a balancer"
                );
            }
            ports.insert(port, Port { stats, listener });
        }
    }

    fn open(
        &self,
        port: ListenPort,
        inherited: Option<OwnedFd>,
        stats: &Arc<PortStats>,
    ) -> Result<Listener, String> {
        let (mut reserved, slots) = match port.udp {
            true => (self.options.reserved_udp.iter(), &self.udp_slots),
            false => (self.options.reserved_tcp.iter(), &self.tcp_slots),
        };
        if let Some((_, setting)) = reserved.find(|(range, _)| range.contains(&port.number)) {
            return Err(format!("the node uses it for {setting}"));
        }
        let forwarder = Arc::new(Forwarder {
            port,
            proxy: Arc::clone(&self.proxy),
            server: Arc::clone(&self.server),
            stats: Arc::clone(stats),
            max_connections: self.options.max_connections / 2,
            slots: slots.clone(),
            queued_bytes: self.queued_bytes.clone(),
        });
        let socket = inherited.map_or_else(|| self.bind(port), Ok);
        let listener = socket.and_then(|socket| serve(forwarder, socket));
        listener.map_err(|error| match error.kind() {
            io::ErrorKind::AddrInUse => "another program uses it".to_owned(),
            io::ErrorKind::PermissionDenied => "fleetd is not permitted to bind it".to_owned(),
            _ => error.to_string(),
        })
    }

    fn bind(&self, port: ListenPort) -> io::Result<OwnedFd> {
        let number = u16::try_from(port.number).map_err(io::Error::other)?;
        let address = (self.options.address, number);
        Ok(match port.udp {
            true => UdpSocket::bind(address)?.into(),
            false => TcpListener::bind(address)?.into(),
        })
    }

    /// Returns the port of an inherited socket. Returns `None` if the socket is bound to another
    /// address, because the settings have changed since the previous process started.
    fn port_of(&self, socket: &OwnedFd) -> Option<ListenPort> {
        let address = SocketAddr::try_from(rustix::net::getsockname(socket).ok()?).ok()?;
        let udp = sockopt::socket_type(socket).ok()? == SocketType::DGRAM;
        let number = address.port().into();
        (address.ip() == self.options.address).then_some(ListenPort { number, udp })
    }

    pub(crate) fn errors(&self) -> Vec<ListenError> {
        let error = |(port, state): (&ListenPort, &Port)| {
            let message = state.listener.as_ref().err()?.clone();
            let port = Some(*port);
            Some(ListenError { port, message })
        };
        lock(&self.ports).iter().filter_map(error).collect()
    }

    pub(crate) fn metrics(&self) -> Vec<PortMetrics> {
        let table = self.proxy.router.current.load();
        let metrics = |(port, state): (&ListenPort, &Port)| {
            let route = table.ports.get(port)?;
            let routes = &route.environment.routes;
            let (app, environment) = (routes.app.clone(), routes.environment.clone());
            Some(PortMetrics {
                labels: [
                    app,
                    environment,
                    route.balancer()?.name.clone(),
                    label(*port),
                ],
                listening: state.listener.is_ok(),
                stats: Arc::clone(&state.stats),
            })
        };
        let mut all: Vec<_> = lock(&self.ports).iter().filter_map(metrics).collect();
        all.sort_by(|a, b| a.labels.cmp(&b.labels));
        all
    }
}

fn serve(forwarder: Arc<Forwarder>, socket: OwnedFd) -> io::Result<Listener> {
    let task_socket = socket.try_clone()?;
    let task = match forwarder.port.udp {
        true => tokio::spawn(udp::receive(
            forwarder,
            DatagramSocket::new(task_socket.into())?,
        )),
        false => tokio::spawn(tcp::accept(
            forwarder,
            listener::prepare(task_socket.into())?,
        )),
    };
    Ok(Listener {
        socket: Arc::new(socket),
        task: AbortOnDropHandle::new(task),
    })
}

fn label(port: ListenPort) -> String {
    let protocol = if port.udp { "udp" } else { "tcp" };
    format!("{}/{protocol}", port.number)
}
