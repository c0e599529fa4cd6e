//! Starts an ingress for a test, and builds route tables for it.
//!
//! In the protobuf messages (`wire`), `generation` is the table's version and a `Backend` is an
//! upstream.

use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use fleet_proto::internal as wire;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::control::MockControl;
use super::mock_upstream::MockUpstream;
use super::raw_connection::RawConnection;
use crate::config::{AccessLogMode, Network};
use crate::trust::testing::TestAuthority;
use crate::{
    BalancerOptions, BufferLimits, Command, DrainOutcome, Listeners, Options, PerIpLimits,
    Timeouts, serve,
};

/// A deadline that is longer than any step takes on a busy machine. Tests never sleep this long.
pub(super) const TIMEOUT: Duration = Duration::from_secs(20);

pub(super) const HOST: &str = "www.prod.shop.test";

/// An ingress that runs in the test process.
pub(super) struct Ingress {
    pub(super) address: SocketAddr,
    pub(super) https: SocketAddr,
    pub(super) ready: Arc<AtomicBool>,
    /// The path of the stored route table.
    pub(super) table: PathBuf,
    commands: watch::Sender<Command>,
    task: JoinHandle<std::io::Result<DrainOutcome>>,
    _directory: Arc<tempfile::TempDir>,
}

/// The options that tests can change.
#[derive(Clone)]
pub(super) struct Setup {
    /// The addresses of the control nodes, which send the route tables.
    pub(super) control: Vec<String>,
    pub(super) node_host: &'static str,
    pub(super) authority: TestAuthority,
    /// The time from the stop command until WebSockets are closed.
    pub(super) drain: Duration,
    /// How long requests may continue after `drain`, if another process has taken over.
    pub(super) retire_timeout: Duration,
    pub(super) https_port: Option<NonZeroU16>,
    pub(super) timeouts: Timeouts,
    pub(super) buffers: BufferLimits,
    pub(super) proxy_protocol_sources: Vec<Network>,
    pub(super) balancer_options: BalancerOptions,
    pub(super) metrics: Option<SocketAddr>,
    pub(super) access_log: AccessLogMode,
    /// The networks of trusted proxies.
    pub(super) trusted: Vec<Network>,
    pub(super) per_ip: PerIpLimits,
    pub(super) directory: Arc<tempfile::TempDir>,
}

impl Setup {
    pub(super) fn new(control: &[&MockControl]) -> Self {
        Self {
            control: control
                .iter()
                .map(|control| control.address.to_string())
                .collect(),
            authority: control
                .first()
                .map_or_else(|| TestAuthority::new("c1"), |c| c.authority.clone()),
            node_host: "127.0.0.1",
            drain: TIMEOUT,
            retire_timeout: TIMEOUT,
            https_port: None,
            timeouts: Timeouts::default(),
            buffers: BufferLimits::default(),
            proxy_protocol_sources: Vec::new(),
            balancer_options: BalancerOptions {
                address: [127, 0, 0, 1].into(),
                reserved_tcp: Vec::new(),
                reserved_udp: Vec::new(),
                max_connections: 1_000,
            },
            metrics: None,
            access_log: AccessLogMode::Off,
            trusted: Vec::new(),
            per_ip: PerIpLimits::default(),
            directory: Arc::new(tempfile::tempdir().unwrap()),
        }
    }

    /// Returns the directory of the unix sockets through which the ingress gets direct connections
    /// to containers. On purpose, its path is too long for a unix socket address.
    pub(super) fn port_sockets(&self) -> PathBuf {
        self.paths().port_sockets()
    }

    fn paths(&self) -> crate::config::Paths {
        crate::config::Paths::new(self.directory.path().join("ports".repeat(30)))
    }

    /// Starts an ingress, and waits until it has applied `table`.
    pub(super) async fn serve(&self, control: &MockControl, table: wire::RouteTable) -> Ingress {
        let version = table.generation;
        control.send_table(table);
        let ingress = self.start();
        control.wait_until_applied(version).await;
        ingress
    }

    /// Starts an ingress. It may not accept connections yet when this returns.
    pub(super) fn start(&self) -> Ingress {
        self.start_on(std::net::TcpListener::bind("127.0.0.1:0").unwrap())
    }

    pub(super) fn start_on(&self, listener: std::net::TcpListener) -> Ingress {
        let address = listener.local_addr().unwrap();
        let https_listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let https = https_listener.local_addr().unwrap();
        let table = self.directory.path().join("ingress/table.pb");
        let options = Options {
            dns: None,
            cluster_id: "c1".to_owned(),
            node_id: 1,
            trust: self.authority.node(1, &["ingress"]),
            control: self.control.clone(),
            table_path: table.clone(),
            stop_lock: self.directory.path().join("stop.lock"),
            dialer: fleet_network::Dialer::new(
                self.authority.node(1, &["ingress"]),
                self.paths(),
                self.node_host,
                crate::proxy::upstream::tcp_connect::KEEPALIVE,
            ),
            balancers: self.balancer_options.clone(),
            proxy_protocol_sources: self.proxy_protocol_sources.clone(),
            trusted_proxies: self.trusted.clone(),
            per_ip: self.per_ip,
            drain_timeout: self.drain,
            retire_timeout: self.retire_timeout,
            metrics: self.metrics,
            access_log: self.access_log,
            access_log_file: self.directory.path().join("access.log"),
            https_port: self.https_port,
            timeouts: self.timeouts,
            buffers: self.buffers,
            cache_mib: 1,
            node: None,
            first_table_timeout: std::time::Duration::from_millis(200),
        };
        let (commands, receiver) = watch::channel(Command::Serve);
        let ready = Arc::new(AtomicBool::new(false));
        let ready_flag = Arc::clone(&ready);
        let task = tokio::spawn(async move {
            let ready = move || ready_flag.store(true, Ordering::SeqCst);
            let listeners = Listeners {
                http: vec![listener],
                https: vec![https_listener],
            };
            serve(options, listeners, ready, receiver).await
        });
        let directory = Arc::clone(&self.directory);
        Ingress {
            address,
            https,
            ready,
            table,
            commands,
            task,
            _directory: directory,
        }
    }
}

impl Ingress {
    /// Has the effect of SIGTERM.
    pub(super) fn stop(&self) {
        self.commands.send_replace(Command::Stop);
    }

    /// Has the effect of SIGUSR1, which the ingress gets when another process has taken over.
    pub(super) fn retire(&self) {
        self.commands.send_replace(Command::Retire);
    }

    pub(super) async fn wait_until_stopped(self) -> DrainOutcome {
        tokio::time::timeout(TIMEOUT, self.task)
            .await
            .expect("drains")
            .unwrap()
            .unwrap()
    }

    /// Aborts the ingress without draining.
    pub(super) async fn kill(self) {
        self.task.abort();
        let _ = self.task.await;
    }

    pub(super) async fn connect(&self) -> RawConnection {
        RawConnection::connect(self.address).await
    }

    /// Sends one GET on a new connection, and returns the status and body.
    pub(super) async fn get(&self, host: &str, path: &str) -> (u16, String) {
        let mut client = self.connect().await;
        client.get(host, path).await;
        let response = client.response().await;
        (response.status, response.text())
    }
}

/// Starts a mock leader and an ingress, and waits until `table` is applied.
pub(super) async fn start_ingress(table: wire::RouteTable) -> (MockControl, Ingress) {
    let control = MockControl::start().await;
    let version = table.generation;
    control.send_table(table);
    let ingress = Setup::new(&[&control]).start();
    control.wait_until_applied(version).await;
    (control, ingress)
}

/// Returns a table in which prod routes `HOST` and its subdomains to `upstreams` of release R1.
pub(super) fn table(version: u64, upstreams: &[&MockUpstream]) -> wire::RouteTable {
    let active = pool("R1", upstreams);
    wire::RouteTable {
        generation: version,
        environments: vec![environment(
            "prod",
            &[(HOST, "R1"), ("*.www.prod.shop.test", "R1")],
            vec![active],
        )],
        tls: None,
    }
}

/// Like `table`, for a service with `bufferRequests: false`.
pub(super) fn unbuffered_table(version: u64, upstreams: &[&MockUpstream]) -> wire::RouteTable {
    let mut table = table(version, upstreams);
    table.environments[0].pools[0].streams_requests = true;
    table
}

/// Returns the routes of an environment. `hosts` are pairs of a host and a release; the first
/// release is the active one.
pub(super) fn environment(
    name: &str,
    hosts: &[(&str, &str)],
    pools: Vec<wire::ReleasePool>,
) -> wire::EnvironmentRoutes {
    let host = |(host, release): &(&str, &str)| wire::HostRoute {
        host: (*host).to_owned(),
        release: (*release).to_owned(),
        service: "www".to_owned(),
    };
    wire::EnvironmentRoutes {
        app: "shop".to_owned(),
        environment: name.to_owned(),
        active_release: hosts
            .first()
            .map_or(String::new(), |(_, release)| (*release).to_owned()),
        maintenance: false,
        hosts: hosts.iter().map(host).collect(),
        pools,
        settings: Some(wire::RouteSettings::default()),
        certificate: String::new(),
        redirect: false,
        ..wire::EnvironmentRoutes::default()
    }
}

pub(super) fn pool(release: &str, upstreams: &[&MockUpstream]) -> wire::ReleasePool {
    let backend = |upstream: &&MockUpstream| wire::Backend {
        frontend_id: upstream.id,
        address: upstream.address.to_string(),
        protocol: upstream.protocol.into(),
        ..Default::default()
    };
    wire::ReleasePool {
        release: release.to_owned(),
        service: "www".to_owned(),
        backends: upstreams.iter().map(backend).collect(),
        ..wire::ReleasePool::default()
    }
}

/// Stands for the work of an app, and synchronises nothing.
pub(super) async fn work_for(milliseconds: u64) {
    tokio::time::sleep(Duration::from_millis(milliseconds)).await;
}
