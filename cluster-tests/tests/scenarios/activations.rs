//! Repeated activations of releases under load from keep-alive connections, new connections, HTTP/2
//! with and without TLS, and WebSockets. No request fails, and each response comes from a release
//! that was active. The WebSockets of a replaced release stay open for the drain time, and then
//! receive a close frame.
//!
//! There are 12 activations, or 100 with `FLEET_LONG=1`.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::history::{Exchange, History};
use fleet_cluster_tests::long_run;
use fleet_cluster_tests::node::Node;
use fleet_cluster_tests::switches::{Switch, Switches};
use fleet_cluster_tests::version_app::{self, APP, host};
use fleet_cluster_tests::wait;
use fleet_cluster_tests::websocket::Message;
use fleet_cluster_tests::websocket_load::{self, SocketRecord, WebSocketLoad};
use fleet_cluster_tests::workload::{ConnectionMode, Load, RunningLoad};
use rustls::{ClientConfig, RootCertStore};

/// The drain time in the app's manifest.
const DRAIN: Duration = Duration::from_secs(1);
/// The close code "going away" of RFC 6455.
const GOING_AWAY: Message = Message::Closed(Some(1001));
/// The number of WebSockets at each ingress.
const SOCKETS_PER_INGRESS: usize = 4;

#[tokio::test(flavor = "multi_thread")]
async fn no_request_fails_and_websockets_stay_open_for_the_drain_time() -> Result<()> {
    let activation_count = if long_run() { 100 } else { 12 };
    let cluster = Cluster::start(3).await?;
    // The test cycles through three releases. During a switch both the old and the new release are
    // valid, so only a third one can reveal a stale route.
    let releases = version_app::deploy(&cluster, &["one", "two", "three"]).await?;
    let now = Instant::now();
    let mut switches = vec![Switch {
        release: releases[0].0.clone(),
        requested: now,
        acknowledged: now,
    }];
    let clients = Clients::start(&cluster).await?;
    clients.wait_for_requests(50).await?;

    let api = cluster.api(0)?;
    for activation in 1..=activation_count {
        let (label, release) = &releases[activation % releases.len()];
        let requested = Instant::now();
        let took = api.activate_until_confirmed(APP, "prod", release).await?;
        switches.push(Switch {
            release: label.clone(),
            requested,
            acknowledged: requested + took,
        });
        // Open WebSockets delay the end of the rollout by the drain time, and not much longer.
        let rollout_duration = requested.elapsed();
        ensure!(
            rollout_duration >= DRAIN && rollout_duration < DRAIN + wait::DEFAULT_DEADLINE / 3,
            "the rollout was complete after {rollout_duration:?}"
        );
        clients.wait_for_requests(20).await?;
    }
    let (histories, records) = clients.stop().await?;
    check(&Switches(switches), &histories, &records, activation_count)?;
    cluster.end()
}

#[allow(clippy::print_stdout, reason = "part of a test's output")]
fn check(
    switches: &Switches,
    histories: &[(&str, History)],
    records: &[SocketRecord],
    activation_count: usize,
) -> Result<()> {
    for (name, history) in histories {
        println!("{name:<16} {history}");
        ensure!(history.failed() == 0, "{name}: {history}");
        let response = |e: &'_ Exchange| Some((e.sent, e.ended(), e.body()?.to_owned()));
        let responses: Vec<_> = history.exchanges.iter().filter_map(response).collect();
        let result = switches.check(
            responses
                .iter()
                .map(|(sent, ended, version)| (*sent, *ended, &**version)),
        );
        ensure!(result.wrong.is_empty(), "{name}: {:#?}", result.wrong);
        // The check proves nothing unless some responses had only one valid release.
        ensure!(
            result.unambiguous > 0 && history.bodies().len() == 3,
            "{name}: {result:?}, {:?}",
            history.bodies()
        );
    }
    let opened = records
        .iter()
        .map(|record| (record.connecting, record.opened, &*record.version));
    let result = switches.check(opened);
    ensure!(result.wrong.is_empty(), "{:#?}", result.wrong);
    let closed_count = records
        .iter()
        .filter(|record| record.ended.is_some())
        .count();
    println!(
        "{} WebSockets, {closed_count} closed with 1001 at the drain time, {} replies",
        records.len(),
        records.iter().map(|record| record.replies).sum::<usize>()
    );
    for record in records {
        check_lifetime(switches, record)?;
    }
    // On average, a switch closes at least as many WebSockets as one ingress has.
    ensure!(
        closed_count >= activation_count * SOCKETS_PER_INGRESS,
        "only {closed_count} were closed"
    );
    Ok(())
}

/// A WebSocket stays open for at least the drain time after its release was replaced, and not much
/// longer.
fn check_lifetime(switches: &Switches, record: &SocketRecord) -> Result<()> {
    let (_, next_switch) = switches
        .active_period(&record.version, record.connecting, record.opened)
        .context("the WebSocket was served by an invalid release")?;
    let Some((closed_at, message)) = &record.ended else {
        return Ok(());
    };
    let next_switch = next_switch
        .with_context(|| format!("closed although its release was active: {record:?}"))?;
    ensure!(*message == GOING_AWAY, "it ended with {message:?}");
    ensure!(
        *closed_at >= next_switch.requested + DRAIN,
        "it was closed {:?} after the switch was requested",
        closed_at.duration_since(next_switch.requested)
    );
    ensure!(
        *closed_at < next_switch.acknowledged + DRAIN + wait::DEFAULT_DEADLINE / 3,
        "it stayed open for {:?} after the switch",
        closed_at.duration_since(next_switch.acknowledged)
    );
    Ok(())
}

/// Clients of every kind: 200 requests per second, and WebSockets.
pub(crate) struct Clients {
    loads: Vec<(&'static str, RunningLoad)>,
    sockets: WebSocketLoad,
    socket_count: usize,
}

impl Clients {
    pub(crate) async fn start(cluster: &Cluster) -> Result<Self> {
        let tls = ConnectionMode::Http2OverTls(tls_config(cluster).await?);
        let plain = cluster.ingresses();
        let secure: Vec<SocketAddr> = cluster.nodes.iter().map(Node::https).collect();
        let load = |path: &str, ingresses: &[SocketAddr], rate| Load {
            host: host(),
            path: path.to_owned(),
            ingresses: ingresses.to_vec(),
            rate,
        };
        let loads = vec![
            ("keep-alive", load("/", &plain, 80).start()),
            (
                "new connections",
                load("/", &plain, 50).start_with(ConnectionMode::New),
            ),
            (
                "HTTP/2",
                load("/", &plain, 30).start_with(ConnectionMode::Http2),
            ),
            ("HTTP/2 over TLS", load("/", &secure, 30).start_with(tls)),
            // These requests are in flight when the routes change.
            ("slow", load("/slow", &plain, 10).start()),
        ];
        let sockets = WebSocketLoad::start(&plain, SOCKETS_PER_INGRESS, &host(), "/");
        let socket_count = plain.len() * SOCKETS_PER_INGRESS;
        websocket_load::wait_until_open(&sockets, socket_count).await?;
        Ok(Self {
            loads,
            sockets,
            socket_count,
        })
    }

    /// Waits until every WebSocket is open and about `count` more requests have finished.
    pub(crate) async fn wait_for_requests(&self, count: usize) -> Result<()> {
        websocket_load::wait_until_open(&self.sockets, self.socket_count).await?;
        for (_, load) in &self.loads {
            load.wait_for_requests(count / self.loads.len()).await?;
        }
        Ok(())
    }

    pub(crate) async fn stop(self) -> Result<(Vec<(&'static str, History)>, Vec<SocketRecord>)> {
        let mut histories = Vec::new();
        for (name, load) in self.loads {
            histories.push((name, load.stop().await?));
        }
        Ok((histories, self.sockets.stop().await?))
    }
}

/// Returns a TLS configuration for HTTP/2 that trusts the cluster's self-signed certificate.
async fn tls_config(cluster: &Cluster) -> Result<Arc<ClientConfig>> {
    let pem = crate::certificates::self_signed_certificate(cluster).await?;
    let mut store = RootCertStore::empty();
    for der in fleet_trust::certificates_from_pem(&pem)? {
        store.add(der)?;
    }
    let provider = fleet_trust::provider();
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(store)
        .with_no_client_auth();
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(Arc::new(config))
}
