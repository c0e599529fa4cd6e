//! Repeated activations under load from keep-alive connections, new connections, HTTP/2 with and
//! without TLS, and WebSockets. No request fails, and each response comes from a release that was
//! active. WebSockets stay open for the drain time and then receive a close frame.
//!
//! There are 12 activations, or 100 with `FLEET_LONG=1`.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::binaries::source_root;
use fleet_cluster_tests::cluster::{Cluster, DOMAIN};
use fleet_cluster_tests::history::{Exchange, History};
use fleet_cluster_tests::long_run;
use fleet_cluster_tests::node::Node;
use fleet_cluster_tests::repository::Repository;
use fleet_cluster_tests::sockets::{self, Life, Sockets};
use fleet_cluster_tests::switches::{Switch, Switches};
use fleet_cluster_tests::version_app::{self, APP, host};
use fleet_cluster_tests::wait;
use fleet_cluster_tests::websocket::Heard;
use fleet_cluster_tests::workload::{Load, Manner, Running};
use rustls::{ClientConfig, RootCertStore};

/// The drain time in the app's manifest.
const DRAIN: Duration = Duration::from_secs(1);
/// The close code "going away" of RFC 6455.
const GOING_AWAY: Heard = Heard::Closed(Some(1001));
/// The number of WebSockets at each ingress.
const SOCKETS: usize = 4;

#[tokio::test(flavor = "multi_thread")]
async fn they_cost_no_request_and_websockets_live_for_the_drain_time() -> Result<()> {
    let turns = if long_run() { 100 } else { 12 };
    let cluster = Cluster::start(3).await?;
    // With three releases, a response from the second-to-last one is detected even during a switch.
    let releases = version_app::deploy(&cluster, &["one", "two", "three"]).await?;
    let now = Instant::now();
    let mut switches = vec![Switch {
        release: releases[0].0.clone(),
        asked: now,
        acknowledged: now,
    }];
    let clients = Clients::start(&cluster).await?;
    clients.more(50).await?;

    let api = cluster.api(0)?;
    for turn in 1..=turns {
        let (label, release) = &releases[turn % releases.len()];
        let asked = Instant::now();
        let took = api.activate_until_confirmed(APP, "prod", release).await?;
        switches.push(Switch {
            release: label.clone(),
            asked,
            acknowledged: asked + took,
        });
        // Open WebSockets delay the end of the rollout by the drain time, and no longer.
        let drained = asked.elapsed();
        ensure!(
            drained >= DRAIN && drained < DRAIN + wait::GENEROUS / 3,
            "the rollout was complete after {drained:?}"
        );
        clients.more(20).await?;
    }
    let (histories, lives) = clients.stop().await?;
    judge(&Switches(switches), &histories, &lives, turns)?;
    cluster.end()
}

#[allow(clippy::print_stdout, reason = "the figures are worth reading")]
fn judge(
    switches: &Switches,
    histories: &[(&str, History)],
    lives: &[Life],
    turns: usize,
) -> Result<()> {
    for (name, history) in histories {
        println!("{name:<16} {history}");
        ensure!(history.failed() == 0, "{name}: {history}");
        let answer = |e: &'_ Exchange| Some((e.sent, e.ended(), e.body()?.to_owned()));
        let answers: Vec<_> = history.exchanges.iter().filter_map(answer).collect();
        let verdict = switches.judge(
            answers
                .iter()
                .map(|(sent, ended, by)| (*sent, *ended, &**by)),
        );
        ensure!(verdict.wrong.is_empty(), "{name}: {:#?}", verdict.wrong);
        // The check proves nothing unless some responses had only one valid release.
        ensure!(
            verdict.certain > 0 && history.bodies().len() == 3,
            "{name}: {verdict:?}, {:?}",
            history.bodies()
        );
    }
    let opened = lives
        .iter()
        .map(|life| (life.begun, life.opened, &*life.answered_by));
    let verdict = switches.judge(opened);
    ensure!(verdict.wrong.is_empty(), "{:#?}", verdict.wrong);
    let ended = lives.iter().filter(|life| life.ended.is_some()).count();
    println!(
        "{} WebSockets, {ended} ended by 1001 at the drain time, {} messages answered",
        lives.len(),
        lives.iter().map(|life| life.answers).sum::<usize>()
    );
    for life in lives {
        lived_as_long_as_it_should(switches, life)?;
    }
    // Each switch closes all WebSockets that are open at that moment.
    ensure!(ended >= turns * SOCKETS, "only {ended} were ended");
    Ok(())
}

/// A WebSocket stays open for at least the drain time after its release was replaced, and not much
/// longer.
fn lived_as_long_as_it_should(switches: &Switches, life: &Life) -> Result<()> {
    let (_, end) = switches
        .reign(&life.answered_by, life.begun, life.opened)
        .context("judged before")?;
    let Some((at, how)) = &life.ended else {
        return Ok(());
    };
    let end = end.with_context(|| format!("ended though its release was active: {life:?}"))?;
    ensure!(*how == GOING_AWAY, "it ended by {how:?}");
    ensure!(
        *at >= end.asked + DRAIN,
        "it ended {:?} after the switch was asked for",
        at.duration_since(end.asked)
    );
    ensure!(
        *at < end.acknowledged + DRAIN + wait::GENEROUS / 3,
        "it lived for {:?} after the switch",
        at.duration_since(end.acknowledged)
    );
    Ok(())
}

/// Clients of every kind: 200 requests per second, and WebSockets.
pub(crate) struct Clients {
    loads: Vec<(&'static str, Running)>,
    sockets: Sockets,
    held: usize,
}

impl Clients {
    pub(crate) async fn start(cluster: &Cluster) -> Result<Self> {
        let tls = Manner::Http2OverTls(trusting_the_cluster(cluster).await?);
        let plain = cluster.ingresses();
        let secure: Vec<SocketAddr> = cluster.nodes.iter().map(Node::https).collect();
        let load = |path: &str, ingresses: &[SocketAddr], rate| Load {
            host: host(),
            path: path.to_owned(),
            ingresses: ingresses.to_vec(),
            rate,
        };
        let loads = vec![
            ("kept", load("/", &plain, 80).start()),
            (
                "new connections",
                load("/", &plain, 50).start_in(Manner::New),
            ),
            ("HTTP/2", load("/", &plain, 30).start_in(Manner::Http2)),
            ("HTTP/2 over TLS", load("/", &secure, 30).start_in(tls)),
            // These requests are in flight when the routes change.
            ("slow", load("/slow", &plain, 10).start()),
        ];
        let sockets = Sockets::hold(&plain, SOCKETS, &host(), "/");
        let held = plain.len() * SOCKETS;
        sockets::living(&sockets, held).await?;
        Ok(Self {
            loads,
            sockets,
            held,
        })
    }

    /// Waits until every WebSocket is open and about `count` more requests have finished.
    pub(crate) async fn more(&self, count: usize) -> Result<()> {
        sockets::living(&self.sockets, self.held).await?;
        for (_, load) in &self.loads {
            load.more(count / self.loads.len()).await?;
        }
        Ok(())
    }

    pub(crate) async fn stop(self) -> Result<(Vec<(&'static str, History)>, Vec<Life>)> {
        let mut histories = Vec::new();
        for (name, load) in self.loads {
            histories.push((name, load.stop().await?));
        }
        Ok((histories, self.sockets.stop().await?))
    }
}

/// Returns a TLS configuration for HTTP/2 that trusts the cluster's self-signed certificate.
async fn trusting_the_cluster(cluster: &Cluster) -> Result<Arc<ClientConfig>> {
    let pem = crate::certificates::the_clusters_own(cluster).await?;
    let mut store = RootCertStore::empty();
    for der in fleet_trust::certificates_from_pem(&pem)? {
        store.add(der)?;
    }
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(store)
        .with_no_client_auth();
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(Arc::new(config))
}
