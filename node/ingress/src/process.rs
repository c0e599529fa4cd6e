//! Starts the ingress from its stored route table, runs it, and drains it.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use fleet_local::inherited::{DuplicateFd, Inherited};
use fleet_local::signals::{self, Command, StopLock, wait_for_command};
use fleet_proto::internal::DurableTable;
use fleet_trust::WebAcceptor;
use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use crate::body::buffering::Buffers;
use crate::cache::lease::Lease;
use crate::cache::memory::Memory;
use crate::clock::now_ms;
use crate::config::Node;
use crate::control::addresses::ControlAddresses;
use crate::control::session::{ControlStatus, ReportState, Session};
use crate::control::table_store::TableStore;
use crate::descriptors;
use crate::lifecycle::{Lifecycle, Phase, idle_grace_period, reached};
use crate::limit;
use crate::limit::quota::Quota;
use crate::net::listener::{self, Listeners, prepare};
use crate::observe::{self, AccessLog, Observer};
use crate::options::Options;
use crate::proxy::Proxy;
use crate::proxy::dashboard::DashboardRelay;
use crate::proxy::health::Health;
use crate::proxy::upstream::ConnectionPool;
use crate::proxy::webhook::WebhookRelay;
use crate::route::router::Router;
use crate::route::upstream::Connections as _;
use crate::server::dns;
use crate::server::listen::{ListenerKind, Server};
use crate::server::tls::cert_resolver::TableCertResolver;
use crate::server::tls::handshake::Handshaker;
use crate::stream::listeners::BalancerListeners;

/// How long startup waits for the control plane to confirm or replace the stored table. Clients
/// wait in the listen backlog meanwhile.
const TABLE_REFRESH_TIMEOUT: Duration = Duration::from_secs(3);

/// How long aborted connections may take to release their upstreams.
const ABORT_TIMEOUT: Duration = Duration::from_millis(500);

const FINAL_REPORT_TIMEOUT: Duration = Duration::from_secs(1);

const LOG_FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DrainOutcome {
    /// The connections that had to be aborted, including upgraded ones.
    pub aborted: usize,
}

/// Runs the ingress of a node until a signal arrives (see [`Command`]), and then drains it.
///
/// It uses the sockets named `http` and `https` that it inherits from the node's supervisor
/// process. Without any, it binds the node's `http_listen` and `https_listen`.
pub fn run(node: Node, duplicate: DuplicateFd) -> BoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move { run_ingress(&node, duplicate).await })
}

async fn run_ingress(node: &Node, duplicate: DuplicateFd) -> anyhow::Result<()> {
    let mut inherited = Inherited::take(duplicate).context("failed to take over the sockets")?;
    descriptors::raise_limit();
    let [http, https] = ["http", "https"].map(|name| inherited.listeners(name));
    let mut listeners = Listeners { http, https };
    listeners.http.extend(inherited.listeners("http6"));
    listeners.https.extend(inherited.listeners("https6"));
    if listeners.http.is_empty() && listeners.https.is_empty() {
        let bind = |address| {
            TcpListener::bind(address).with_context(|| format!("failed listening on {address}"))
        };
        listeners.http.push(bind(node.settings.http_listen)?);
        if let Some(address) = node.settings.https_listen {
            listeners.https.push(bind(address)?);
        }
    }
    let (commands, _signal_task) =
        signals::watch_signals().context("failed to install signal handlers")?;
    let ready = move || {
        if let Err(error) = inherited.ready() {
            tracing::warn!(%error, "failed to notify the supervisor of readiness");
        }
    };
    let certificate_watch = tokio::spawn(node.trust.clone().watch(node.paths()));
    let outcome = serve(Options::of(node), listeners, ready, commands).await;
    certificate_watch.abort();
    let outcome = outcome?;
    tracing::info!(aborted = outcome.aborted, "ingress stopped");
    Ok(())
}

/// Serves on `listeners`. Calls `ready` once it accepts connections, and drains on command.
///
/// # Errors
/// If a listener cannot be used. An unreadable stored table is only logged, and is treated as
/// absent.
pub async fn serve(
    options: Options,
    listeners: Listeners,
    ready: impl FnOnce(),
    mut commands: watch::Receiver<Command>,
) -> io::Result<DrainOutcome> {
    let (mut drain, retire_timeout) = (options.drain_timeout, options.retire_timeout);
    let (first_table_timeout, https_port) = (options.first_table_timeout, options.https_port);
    let stop_lock = options.stop_lock.clone();
    let log = AccessLog::start(options.access_log, options.access_log_file.clone());
    let ingress = Ingress::new(&options, log.clone());
    let _dns_task = options.dns.map(|address| {
        ingress.spawn_until_draining(dns::serve(address, Arc::clone(&ingress.proxy)))
    });
    let metrics_task = options
        .metrics
        .map(|address| ingress.serve_metrics(address));
    let (session, mut control_status) = ingress.session(options);
    let had_table = ingress.proxy.router.has_table();
    let session = tokio::spawn(session.run());
    let idle_connection_closer =
        tokio::spawn(close_idle_connections(Arc::clone(&ingress.proxy.router)));

    let stopped_early = tokio::select! {
        () = wait_for_table(&mut control_status, had_table, first_table_timeout) => false,
        () = wait_for_command(&mut commands, Command::Retire) => true,
    };
    let (mut balancers, mut sockets) = (None, Vec::new());
    if !stopped_early {
        sockets = listeners.duplicate()?;
        ingress.accept(listeners, https_port)?;
        balancers = Some(ingress.balancers.start().await);
        tracing::info!(had_table, control_status = ?*control_status.borrow(), "ingress is accepting connections");
        ready();
        wait_for_command(&mut commands, Command::Retire).await;
    }
    // `Retire` means that another process has taken over. `Stop` also ends the waits above.
    if *commands.borrow() == Command::Retire {
        ingress.proxy.lifecycle.set_replaced();
    } else if ingress.proxy.health.stop(now_ms(ingress.proxy.started)) {
        // Keep accepting for a while, because an external load balancer checks this ingress, and
        // sends new connections until enough of its health checks have failed.
        let delay = ingress.proxy.timeouts.stop_delay.min(drain);
        tracing::info!(?delay, "failing health checks before the listeners close");
        tokio::time::sleep(delay).await;
        drain -= delay;
    }
    // Otherwise the next process gets the connections that wait.
    if !ingress.proxy.lifecycle.is_replaced() && StopLock::open(&stop_lock).is_held() {
        listener::close(&sockets, || ingress.proxy.lifecycle.enter(Phase::Draining)).await;
    }
    drop(sockets);
    if let Some(task) = balancers {
        ingress.balancers.stop(task).await;
    }
    let outcome = ingress.drain(drain, retire_timeout, commands).await;
    ingress.proxy.lifecycle.enter(Phase::Stopped);
    // Wait for the session to send its final report. Without it, the control plane would assume
    // that this process still routes requests until the missing heartbeats time out.
    let _ = tokio::time::timeout(FINAL_REPORT_TIMEOUT, AbortOnDropHandle::new(session)).await;
    idle_connection_closer.abort();
    if let Some(log) = log {
        let _ = tokio::task::spawn_blocking(move || log.flush(LOG_FLUSH_TIMEOUT)).await;
    }
    drop(metrics_task);
    Ok(outcome)
}

struct Ingress {
    proxy: Arc<Proxy>,
    server: Arc<Server>,
    balancers: Arc<BalancerListeners>,
}

impl Ingress {
    fn new(options: &Options, log: Option<AccessLog>) -> Self {
        let proxy = Arc::new(Proxy {
            router: Arc::new(Router::new()),
            lifecycle: Lifecycle::new(),
            health: Health::default(),
            observer: Observer::new(log),
            tunnels: TaskTracker::new(),
            timeouts: options.timeouts,
            http2_window_quota: Quota::new(limit::MAX_WINDOW_GROWTH),
            buffers: Buffers::new(options.table_path.with_file_name(""), options.buffers),
            dialer: options.dialer.clone(),
            dashboard: DashboardRelay::new(options.node.clone()),
            webhooks: WebhookRelay::new(options.node.clone()),
            per_ip: Arc::default(),
            cache_memory: Memory::new(options.cache_mib),
            cache_lease: Lease::default(),
            started: Instant::now(),
        });
        let server = Server::new(
            Arc::clone(&proxy),
            options.proxy_protocol_sources.clone(),
            options.trusted_proxies.clone(),
            options.per_ip,
        );
        let server = Arc::new(server);
        let balancers = Arc::new(BalancerListeners::new(
            options.balancers.clone(),
            options.table_path.with_file_name(""),
            Arc::clone(&proxy),
            Arc::clone(&server),
        ));
        Self {
            proxy,
            server,
            balancers,
        }
    }

    /// Runs a server until the process begins to drain, which frees the address for its successor.
    fn spawn_until_draining(
        &self,
        server: impl Future<Output = ()> + Send + 'static,
    ) -> AbortOnDropHandle<()> {
        let mut phase = self.proxy.lifecycle.watch();
        AbortOnDropHandle::new(tokio::spawn(async move {
            tokio::select! {
                () = server => {}
                () = reached(&mut phase, Phase::Draining) => {}
            }
        }))
    }

    fn serve_metrics(&self, address: SocketAddr) -> AbortOnDropHandle<()> {
        let (process, server) = (fleet_metrics::Process::start(), Arc::clone(&self.server));
        let (proxy, balancers) = (Arc::clone(&self.proxy), Arc::clone(&self.balancers));
        let page = move || {
            let route_metrics = proxy.router.metrics(now_ms(proxy.started));
            observe::render(
                &proxy.observer,
                &process,
                &route_metrics,
                &balancers.metrics(),
                server.connections.len(),
            )
        };
        let router = Arc::clone(&self.proxy.router);
        // Readiness does not depend on the control plane, because the last table works without it.
        let readiness_problems = move || match router.has_table() {
            true => Vec::new(),
            false => vec!["no route table yet".to_owned()],
        };
        self.spawn_until_draining(fleet_metrics::serve(address, page, readiness_problems))
    }

    /// Loads the stored table, and prepares the session that receives newer ones.
    fn session(&self, options: Options) -> (Session, watch::Receiver<ControlStatus>) {
        let stored = load_table(&options, &self.proxy.router);
        let mut control = options.control;
        for address in stored.control_addresses {
            if !control.contains(&address) {
                control.push(address);
            }
        }
        let (control_status, status_receiver) = watch::channel(ControlStatus::Unknown);
        let session = Session {
            cluster_id: options.cluster_id,
            node_id: options.node_id,
            trust: options.trust,
            addresses: ControlAddresses::new(control),
            node: options.node,
            proxy: Arc::clone(&self.proxy),
            store: TableStore::new(options.table_path),
            connections: self.server.connections.clone(),
            balancers: Arc::clone(&self.balancers),
            control_status,
            fence: stored.obeyed.unwrap_or_default(),
            nonce: rand::random(),
            report_state: ReportState::default(),
        };
        (session, status_receiver)
    }

    /// Starts an accept loop for each listener. `https_port` overrides the public HTTPS port.
    fn accept(&self, listeners: Listeners, https_port: Option<NonZeroU16>) -> io::Result<()> {
        let port =
            |listener: &TcpListener| listener.local_addr().map_or(0, |address| address.port());
        let secure_port = |listener: &TcpListener| match https_port {
            Some(port) => port.get(),
            None => port(listener),
        };
        let https = listeners.https.first().map(secure_port);
        for listener in listeners.http {
            let (port, listener) = (port(&listener), prepare(listener)?);
            tokio::spawn(Arc::clone(&self.server).accept(
                listener,
                port,
                ListenerKind::Plain { https },
            ));
        }
        if listeners.https.is_empty() {
            return Ok(());
        }
        let resolver = Arc::new(TableCertResolver(Arc::clone(&self.proxy.router)));
        let acceptor = WebAcceptor::new(resolver).map_err(io::Error::other)?;
        let handshaker = Arc::new(Handshaker::new(acceptor));
        for listener in listeners.https {
            let (port, listener) = (secure_port(&listener), prepare(listener)?);
            let kind = ListenerKind::Tls(Arc::clone(&handshaker));
            tokio::spawn(Arc::clone(&self.server).accept(listener, port, kind));
        }
        Ok(())
    }

    /// Goes through the shutdown phases (see `lifecycle`) until all connections end or are aborted.
    async fn drain(
        &self,
        drain: Duration,
        retire_timeout: Duration,
        mut commands: watch::Receiver<Command>,
    ) -> DrainOutcome {
        let (connections, tunnels) = (&self.server.connections, &self.proxy.tunnels);
        tracing::info!(connections = connections.len(), "draining");
        let until = tokio::time::Instant::now() + drain;
        self.proxy.lifecycle.enter(Phase::Draining);
        connections.close();
        tunnels.close();
        let all_closed = async {
            connections.wait().await;
            tunnels.wait().await;
        };
        let mut all_closed = std::pin::pin!(all_closed);
        if tokio::time::timeout(idle_grace_period(drain), all_closed.as_mut())
            .await
            .is_err()
        {
            self.proxy.lifecycle.enter(Phase::ClosingIdle);
            if tokio::time::timeout_at(until, all_closed.as_mut())
                .await
                .is_err()
            {
                self.proxy.lifecycle.enter(Phase::ClosingTunnels);
                let deadline = async {
                    let stop = wait_for_command(&mut commands, Command::Stop);
                    let _ = tokio::time::timeout(retire_timeout, stop).await;
                    // WebSockets need this long for their closing handshake.
                    tokio::time::sleep(limit::LINGER_TIMEOUT * 5 / 4).await;
                };
                tokio::select! {
                    () = all_closed.as_mut() => {}
                    () = deadline => {}
                }
            }
        }
        let aborted = connections.len() + tunnels.len();
        if aborted > 0 {
            self.proxy.lifecycle.enter(Phase::Aborting);
            let wait_for_release = async {
                // Wait again, because a connection may have been accepted after the first wait
                // ended.
                connections.wait().await;
                tunnels.wait().await;
                wait_until_idle(&self.proxy.router).await;
            };
            let _ = tokio::time::timeout(ABORT_TIMEOUT, wait_for_release).await;
        }
        DrainOutcome { aborted }
    }
}

/// Waits until no upstream has requests in flight. HTTP/2 streams end shortly after their
/// connection.
async fn wait_until_idle(router: &Router<ConnectionPool>) {
    let mut ticks = tokio::time::interval(Duration::from_millis(10));
    while !router.in_flight().busy.is_empty() {
        ticks.tick().await;
    }
}

/// Applies the stored table if it belongs to this node. Returns the other stored fields, such as
/// `obeyed`: the Raft term and index of the last update that the ingress accepted.
fn load_table(options: &Options, router: &Router<ConnectionPool>) -> DurableTable {
    let mut stored = match TableStore::new(options.table_path.clone()).load() {
        Ok(stored) => stored.unwrap_or_default(),
        Err(error) => {
            tracing::error!(error = %format_args!("{error:#}"), "starting without the last route table");
            return DurableTable::default();
        }
    };
    if stored.cluster_id != options.cluster_id || stored.node_id != options.node_id {
        return DurableTable::default();
    }
    if let Some(table) = stored.table.take()
        && let Err(error) = router.apply(table)
    {
        tracing::error!(%error, "starting without the last route table");
        return DurableTable {
            obeyed: stored.obeyed,
            ..DurableTable::default()
        };
    }
    stored
}

/// Waits until the control plane has sent a table, or until the timeout. With a stored table, it
/// also returns as soon as the control plane is known to be unreachable.
async fn wait_for_table(
    control_status: &mut watch::Receiver<ControlStatus>,
    had_table: bool,
    first_table_timeout: Duration,
) {
    let can_stop_waiting = |control_status: &ControlStatus| match control_status {
        ControlStatus::Unknown => false,
        ControlStatus::Unreachable => had_table,
        ControlStatus::Connected => true,
    };
    let limit = if had_table {
        TABLE_REFRESH_TIMEOUT
    } else {
        first_table_timeout
    };
    let _ = tokio::time::timeout(limit, control_status.wait_for(can_stop_waiting)).await;
}

/// Periodically closes idle upstream connections.
async fn close_idle_connections(router: Arc<Router<ConnectionPool>>) {
    let mut ticks = tokio::time::interval(Duration::from_secs(1));
    loop {
        ticks.tick().await;
        let now = Instant::now();
        for upstream in router.upstreams() {
            upstream.connections.close_unused(now);
            if upstream.is_withdrawn() {
                upstream.connections.close_idle();
            }
        }
    }
}
