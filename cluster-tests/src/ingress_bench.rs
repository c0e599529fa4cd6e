//! `./dev bench ingress`: the cost of a request in the ingress, compared with haproxy and nginx.
//!
//! Wall time is unreliable on a shared machine, so most rows report the CPU time of the proxy. All
//! proxies have one worker thread and the same backend. Their runs alternate, and are compared
//! within each round. The ingress is that of the release build.

mod backend;
pub mod cache;
pub(crate) mod connector;
mod contenders;
mod load;
pub mod overload;
mod standalone;
pub mod switching;

use std::time::Duration;

use anyhow::{Result, ensure};

use self::backend::Backend;
use self::connector::{Certificate, Connector};
pub use self::contenders::Contender;
use self::load::Request;
use self::load::Site;
use crate::callgrind::Callgrind;
use crate::cluster::Cluster;
use crate::programs::KillOnDrop;
use crate::workload::Load;

/// The number of runs of each proxy per row. The speed of a shared machine changes within seconds,
/// so many short runs are more exact than a few long ones.
const RUNS: usize = 15;
/// Requests per run. A run takes a few tenths of a second.
const REQUESTS: usize = 5_000;
/// Requests per run if each needs a TLS handshake, which costs ten times as much as a request.
const HANDSHAKES: usize = 1_000;
const CONNECTIONS: usize = 64;
const STREAMS: usize = 100;
/// Concurrent connections if each request has its own.
const CONCURRENT_CONNECTS: usize = 16;
/// The request rate and the duration of a latency run.
const RATE: u32 = 300;
const LATENCY_RUN: Duration = Duration::from_secs(4);
const LATENCY_RUNS: usize = 5;
/// The number of idle connections. It fits the common limit of 20,000 file descriptors, even if a
/// proxy reserves two per connection.
const IDLE: usize = 9_000;
/// The numbers of hosts in the route table. The requests of a run are spread over the hosts.
const ROUTES: [usize; 3] = [1, 100, 10_000];

/// One row of the table: the median of each proxy, fleet first. `None` if a proxy has no result.
#[derive(Debug)]
pub struct Row {
    pub what: String,
    pub unit: &'static str,
    pub medians: Vec<Option<f64>>,
    pub ratio: Option<f64>,
}

/// Measures the rows whose name contains `filter`.
pub async fn measure(filter: &str, mut print: impl FnMut(&Row, &[&'static str])) -> Result<()> {
    let backend = Backend::start().await?;
    let certificate = Certificate::new()?;
    let mut cluster = Cluster::start(1).await?;
    for routes in ROUTES {
        let contenders = contenders::start(&mut cluster, &backend, &certificate, routes).await?;
        let names: Vec<_> = contenders.iter().map(|contender| contender.name).collect();
        for kind in kinds(routes) {
            let what = format!("{}, {routes} routes", kind.name());
            if !what.contains(filter) {
                continue;
            }
            let samples = measure_row(kind, &contenders, &certificate, routes).await?;
            let row = Row {
                unit: kind.unit(),
                ratio: ratio(&samples),
                medians: samples.into_iter().map(median).collect(),
                what,
            };
            print(&row, &names);
        }
    }
    cluster.end()
}

/// Counts the instructions of a GET. This stops the node of `cluster`.
pub(crate) async fn instructions(cluster: &mut Cluster) -> Result<f64> {
    let (backend, callgrind) = (Backend::start().await?, Callgrind::new()?);
    let (child, address) = standalone::start(
        cluster,
        callgrind.fleetd()?,
        backend.address,
        &Certificate::new()?,
        1,
    )
    .await?;
    let request = Request {
        routes: 1,
        body: 0,
        site: Site::Plain,
    };
    let work = async |count| load::keep_alive(Connector::Plain(address), request, 1, count).await;
    callgrind.count(KillOnDrop(child), work).await
}

/// The workload of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// No load: measures the memory after the start.
    Fresh,
    Get,
    Post,
    Connect,
    Tls,
    Handshake,
    Resume,
    Http2,
    Prefixes,
    Gzip,
    Latency,
    Idle,
}

impl Kind {
    fn name(self) -> String {
        match self {
            Self::Fresh => "resident before any load".to_owned(),
            Self::Get => format!("GET 1 KiB, {CONNECTIONS} keep-alive connections"),
            Self::Post => format!("POST 16 KiB, {CONNECTIONS} keep-alive connections"),
            Self::Connect => "a connection for each GET".to_owned(),
            Self::Tls => format!("TLS 1.3 GET 1 KiB, {CONNECTIONS} keep-alive connections"),
            Self::Handshake => "a full TLS 1.3 handshake for each GET".to_owned(),
            Self::Resume => "a resumed TLS 1.3 handshake for each GET".to_owned(),
            Self::Http2 => format!("h2, {STREAMS} streams on one connection"),
            Self::Prefixes => format!("GET 1 KiB, {} path prefixes", load::PREFIXES),
            Self::Gzip => "GET 32 KiB of JSON with gzip".to_owned(),
            Self::Latency => format!("p99 at {RATE} requests/s"),
            Self::Idle => format!("resident, {IDLE} idle connections"),
        }
    }

    fn unit(self) -> &'static str {
        match self {
            Self::Latency => "ms",
            Self::Fresh | Self::Idle => "MiB",
            // CPU seconds per 100,000 requests.
            _ => "CPU-s per 100,000",
        }
    }
}

/// Returns the workloads for a table of `routes` hosts: all workloads for one host, otherwise only
/// those that depend on the table size.
fn kinds(routes: usize) -> Vec<Kind> {
    match routes {
        1 => vec![
            Kind::Fresh,
            Kind::Get,
            Kind::Post,
            Kind::Connect,
            Kind::Tls,
            Kind::Handshake,
            Kind::Resume,
            Kind::Http2,
            Kind::Latency,
            Kind::Idle,
        ],
        load::PREFIXES => vec![Kind::Fresh, Kind::Get, Kind::Prefixes, Kind::Gzip],
        _ => vec![Kind::Fresh, Kind::Get],
    }
}

async fn measure_row(
    kind: Kind,
    contenders: &[Contender],
    certificate: &Certificate,
    routes: usize,
) -> Result<Vec<Vec<f64>>> {
    let mut samples: Vec<Vec<f64>> = vec![Vec::new(); contenders.len()];
    let rounds = match kind {
        Kind::Fresh | Kind::Idle => 1,
        Kind::Latency => LATENCY_RUNS,
        _ => RUNS,
    };
    for round in 0..rounds {
        // The order alternates, so that a slowdown of the machine affects all proxies equally.
        let order: Vec<usize> = match round % 2 {
            0 => (0..contenders.len()).collect(),
            _ => (0..contenders.len()).rev().collect(),
        };
        for index in order {
            samples[index]
                .extend(measure_run(kind, &contenders[index], certificate, routes).await?);
        }
    }
    Ok(samples)
}

async fn measure_run(
    kind: Kind,
    contender: &Contender,
    certificate: &Certificate,
    routes: usize,
) -> Result<Option<f64>> {
    let request = |body: usize| Request {
        routes,
        body,
        site: Site::Plain,
    };
    let plain = Connector::Plain(contender.http1);
    let full = Connector::full(contender.https, certificate)?;
    let requests = match kind {
        Kind::Handshake | Kind::Resume => HANDSHAKES,
        _ => REQUESTS,
    };
    let before = contender.cpu_time()?;
    match kind {
        Kind::Fresh => return contender.resident_mib().map(Some),
        Kind::Get => load::keep_alive(plain, request(0), CONNECTIONS, REQUESTS).await?,
        Kind::Post => load::keep_alive(plain, request(16 << 10), CONNECTIONS, REQUESTS).await?,
        Kind::Connect => {
            load::connection_per_request(plain, request(0), CONCURRENT_CONNECTS, REQUESTS).await?
        }
        Kind::Tls => load::keep_alive(full, request(0), CONNECTIONS, REQUESTS).await?,
        Kind::Handshake => {
            load::connection_per_request(full, request(0), CONCURRENT_CONNECTS, requests).await?
        }
        Kind::Resume => {
            let resumed = Connector::resumed(contender.https, certificate)?;
            // Only four connections at a time, because the client stores few session tickets.
            load::connection_per_request(resumed.clone(), request(0), 4, requests).await?;
            let full = resumed.full_handshakes();
            ensure!(
                full <= requests / 100,
                "{}: {full} sessions were not resumed",
                contender.name
            );
        }
        Kind::Http2 => load::multiplexed(contender.http2, request(0), STREAMS, REQUESTS).await?,
        Kind::Prefixes | Kind::Gzip if contender.name == "haproxy" => return Ok(None),
        Kind::Prefixes | Kind::Gzip => {
            let site = if kind == Kind::Gzip {
                Site::Gzip
            } else {
                Site::Prefixes
            };
            load::keep_alive(plain, Request { site, ..request(0) }, CONNECTIONS, REQUESTS).await?
        }
        Kind::Latency => return latency(contender).await.map(Some),
        Kind::Idle => {
            let _idle = load::open_idle(contender.http1, IDLE).await?;
            return contender.resident_mib().map(Some);
        }
    }
    let used = contender.cpu_time()?.saturating_sub(before);
    Ok(Some(used.as_secs_f64() * 100_000.0 / requests as f64))
}

async fn latency(contender: &Contender) -> Result<f64> {
    let load = Load {
        host: load::host(0),
        path: "/".to_owned(),
        ingresses: vec![contender.http1],
        rate: RATE,
    };
    let running = load.start();
    running
        .wait_for_requests((RATE * LATENCY_RUN.as_secs() as u32) as usize)
        .await?;
    let history = running.stop().await?;
    ensure!(history.failed() == 0, "{}: {history}", contender.name);
    let mut times: Vec<f64> = history
        .exchanges
        .iter()
        .map(|exchange| exchange.took.as_secs_f64() * 1e3)
        .collect();
    times.sort_unstable_by(f64::total_cmp);
    Ok(times
        .get(times.len() * 99 / 100)
        .copied()
        .unwrap_or_default())
}

/// Compares the first proxy with the best other one, by the median of their ratios within each round.
fn ratio(samples: &[Vec<f64>]) -> Option<f64> {
    let (own, peers) = samples.split_first()?;
    peers
        .iter()
        .filter_map(|peer| median(own.iter().zip(peer).map(|(own, peer)| own / peer).collect()))
        .max_by(f64::total_cmp)
}

pub(crate) fn median(mut samples: Vec<f64>) -> Option<f64> {
    samples.sort_unstable_by(f64::total_cmp);
    samples.get(samples.len() / 2).copied()
}
