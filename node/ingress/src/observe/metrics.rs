//! The Prometheus metrics page. A test checks that docs/reference/metrics.md lists the same
//! metrics.
//!
//! `fleet_ingress_*` covers the whole process, and its counters never decrease. `fleet_release_*`
//! covers the releases that are in use and have had requests. Label values come from the route
//! table and never from a request, so clients cannot create series.

use std::time::Duration;

use fleet_metrics::{Family, Kind, Page, Process, Samples};

use super::Observer;
use super::port_stats::{self, PortMetrics};
use super::request_stats::{LATENCY_BUCKET_BOUNDS, ReleaseLabels, Totals};

#[derive(Debug)]
pub(crate) struct RouteMetrics {
    pub(crate) route_version: u64,
    /// `None` before the first table.
    pub(crate) table_age: Option<Duration>,
    pub(crate) upstreams: u64,
    /// The upstreams that are temporarily not used because of repeated failures.
    pub(crate) ejected: u64,
    pub(crate) cache_bytes: u64,
    pub(crate) in_flight: u64,
    /// Requests that have no available upstream, and wait for a new route table.
    pub(crate) waiting_for_table: u64,
    pub(crate) queued: u64,
    /// The releases that have had requests, sorted by their labels.
    pub(crate) releases: Vec<ReleaseMetrics>,
    /// The totals of releases that are no longer in use.
    pub(crate) retired: Totals,
}

#[derive(Debug)]
pub(crate) struct ReleaseMetrics {
    pub(crate) labels: ReleaseLabels,
    pub(crate) totals: Totals,
    pub(crate) in_flight: u64,
}

/// The data that the page is rendered from.
struct View<'a> {
    observer: &'a Observer,
    routes: &'a RouteMetrics,
    total: Totals,
    /// Open client connections.
    connections: usize,
}

type WriteSamples = fn(&mut Samples<'_>, &View<'_>);
type Metric = (Family, WriteSamples);
type Labels = &'static [&'static str];

const NO_LABELS: Labels = &[];
const RELEASE_LABELS: Labels = &["app", "environment", "release"];

pub(crate) fn render(
    observer: &Observer,
    process: &Process,
    routes: &RouteMetrics,
    ports: &[PortMetrics],
    connections: usize,
) -> String {
    let mut total = routes.retired.clone();
    total.add(&observer.unrouted.totals().unwrap_or_default());
    for release in &routes.releases {
        total.add(&release.totals);
    }
    let view = View {
        observer,
        routes,
        total,
        connections,
    };
    let mut page = Page::new();
    for (family, write) in INGRESS_FAMILIES.iter().chain(&RELEASE_FAMILIES) {
        write(&mut page.family(family), &view);
    }
    port_stats::write(&mut page, ports);
    process.write(&mut page);
    page.into_text()
}

const INGRESS_FAMILIES: [Metric; 25] = [
    counter(
        "fleet_ingress_requests_total",
        &["code"],
        "finished requests by status class; none means that the client disconnected first",
        |samples, view| labelled(samples, &[], view.total.requests()),
    ),
    gauge(
        "fleet_ingress_requests_in_flight",
        NO_LABELS,
        "requests and upgraded connections in progress at frontends",
        |samples, view| scalar(samples, view.routes.in_flight),
    ),
    gauge(
        "fleet_ingress_requests_held",
        NO_LABELS,
        "requests waiting for a route table with an available frontend",
        |samples, view| scalar(samples, view.routes.waiting_for_table),
    ),
    gauge(
        "fleet_ingress_requests_queued",
        NO_LABELS,
        "requests waiting for an overloaded frontend",
        |samples, view| scalar(samples, view.routes.queued),
    ),
    histogram(
        "fleet_ingress_request_duration_seconds",
        NO_LABELS,
        "time from the start of a request to its response headers",
        |samples, view| latency(samples, &[], &view.total),
    ),
    counter(
        "fleet_ingress_received_bytes_total",
        NO_LABELS,
        "bytes received in request bodies and upgraded connections",
        |samples, view| scalar(samples, view.total.received()),
    ),
    counter(
        "fleet_ingress_sent_bytes_total",
        NO_LABELS,
        "bytes sent in response bodies and upgraded connections",
        |samples, view| scalar(samples, view.total.sent()),
    ),
    counter(
        "fleet_ingress_retries_total",
        NO_LABELS,
        "retries after a failed attempt",
        |samples, view| scalar(samples, view.total.retries()),
    ),
    counter(
        "fleet_ingress_resends_total",
        NO_LABELS,
        "retries of requests that a frontend may already have received",
        |samples, view| scalar(samples, view.total.resends()),
    ),
    counter(
        "fleet_ingress_ejections_total",
        NO_LABELS,
        "ejections of frontends after repeated failures",
        |samples, view| scalar(samples, view.total.ejections()),
    ),
    counter(
        "fleet_ingress_cache_hits_total",
        NO_LABELS,
        "requests answered from the cache",
        |samples, view| scalar(samples, view.total.cache_hits()),
    ),
    gauge(
        "fleet_ingress_cache_bytes",
        NO_LABELS,
        "memory of the cache",
        |samples, view| scalar(samples, view.routes.cache_bytes),
    ),
    counter(
        "fleet_ingress_pages_total",
        &["reason"],
        "responses generated by the ingress",
        |samples, view| labelled(samples, &[], view.total.error_pages()),
    ),
    counter(
        "fleet_ingress_connections_total",
        NO_LABELS,
        "client connections accepted",
        |samples, view| scalar(samples, view.observer.counters.accepted.get()),
    ),
    gauge(
        "fleet_ingress_connections_open",
        NO_LABELS,
        "client connections open",
        |samples, view| scalar(samples, view.connections as u64),
    ),
    counter(
        "fleet_ingress_connections_refused_total",
        NO_LABELS,
        "connections closed because of a missing PROXY header or a per-address limit",
        |samples, view| scalar(samples, view.observer.counters.refused.get()),
    ),
    counter(
        "fleet_ingress_connections_malformed_total",
        NO_LABELS,
        "connections closed because of invalid or ambiguous HTTP",
        |samples, view| scalar(samples, view.observer.counters.malformed.get()),
    ),
    counter(
        "fleet_ingress_accept_errors_total",
        NO_LABELS,
        "failures to accept a connection because descriptors or memory ran out",
        |samples, view| scalar(samples, view.observer.counters.accept_errors.get()),
    ),
    counter(
        "fleet_ingress_buffer_overflows_total",
        NO_LABELS,
        "request bodies that were streamed because there was no space to buffer them",
        |samples, view| scalar(samples, view.observer.counters.unbuffered.get()),
    ),
    counter(
        "fleet_ingress_tls_handshakes_total",
        &["result"],
        "TLS handshakes by result: full, resumed or failed",
        |samples, view| labelled(samples, &[], view.observer.counters.handshakes()),
    ),
    gauge(
        "fleet_ingress_table_generation",
        NO_LABELS,
        "version of the current route table; 0 before the first one",
        |samples, view| scalar(samples, view.routes.route_version),
    ),
    gauge(
        "fleet_ingress_table_age_seconds",
        NO_LABELS,
        "time since the current route table was applied",
        |samples, view| {
            if let Some(age) = view.routes.table_age {
                samples.add(&[], age.as_secs_f64());
            }
        },
    ),
    gauge(
        "fleet_ingress_frontends",
        NO_LABELS,
        "frontends in the route table",
        |samples, view| scalar(samples, view.routes.upstreams),
    ),
    gauge(
        "fleet_ingress_frontends_ejected",
        NO_LABELS,
        "frontends that are currently ejected after repeated failures",
        |samples, view| scalar(samples, view.routes.ejected),
    ),
    counter(
        "fleet_ingress_access_log_lines_total",
        &["result"],
        "access log lines by result: written or lost",
        |samples, view| {
            if let Some(log) = &view.observer.log {
                samples
                    .add(&["written"], log.written())
                    .add(&["lost"], log.lost());
            }
        },
    ),
];

const RELEASE_FAMILIES: [Metric; 10] = [
    counter(
        "fleet_release_requests_total",
        &["app", "environment", "release", "code"],
        "finished requests by status class",
        |samples, view| {
            for release in &view.routes.releases {
                labelled(samples, &labels(release), release.totals.requests());
            }
        },
    ),
    gauge(
        "fleet_release_requests_in_flight",
        RELEASE_LABELS,
        "requests in progress at frontends of the release",
        |samples, view| per_release(samples, view, |release| release.in_flight),
    ),
    histogram(
        "fleet_release_request_duration_seconds",
        RELEASE_LABELS,
        "time from the start of a request to its response headers",
        |samples, view| {
            for release in &view.routes.releases {
                latency(samples, &labels(release), &release.totals);
            }
        },
    ),
    counter(
        "fleet_release_received_bytes_total",
        RELEASE_LABELS,
        "bytes received in request bodies and upgraded connections",
        |samples, view| per_release(samples, view, |release| release.totals.received()),
    ),
    counter(
        "fleet_release_sent_bytes_total",
        RELEASE_LABELS,
        "bytes sent in response bodies and upgraded connections",
        |samples, view| per_release(samples, view, |release| release.totals.sent()),
    ),
    counter(
        "fleet_release_retries_total",
        RELEASE_LABELS,
        "retries after a failed attempt",
        |samples, view| per_release(samples, view, |release| release.totals.retries()),
    ),
    counter(
        "fleet_release_resends_total",
        RELEASE_LABELS,
        "retries of requests that a frontend may already have received",
        |samples, view| per_release(samples, view, |release| release.totals.resends()),
    ),
    counter(
        "fleet_release_ejections_total",
        RELEASE_LABELS,
        "ejections of frontends after repeated failures",
        |samples, view| per_release(samples, view, |release| release.totals.ejections()),
    ),
    counter(
        "fleet_release_cache_hits_total",
        RELEASE_LABELS,
        "requests answered from the cache",
        |samples, view| per_release(samples, view, |release| release.totals.cache_hits()),
    ),
    counter(
        "fleet_release_pages_total",
        &["app", "environment", "release", "reason"],
        "responses generated by the ingress",
        |samples, view| {
            for release in &view.routes.releases {
                let pages = release
                    .totals
                    .error_pages()
                    .filter(|(_, count)| *count != 0);
                labelled(samples, &labels(release), pages);
            }
        },
    ),
];

const fn counter(
    name: &'static str,
    labels: Labels,
    help: &'static str,
    write: WriteSamples,
) -> Metric {
    (Family::new(Kind::Counter, name, labels, help), write)
}

const fn gauge(
    name: &'static str,
    labels: Labels,
    help: &'static str,
    write: WriteSamples,
) -> Metric {
    (Family::new(Kind::Gauge, name, labels, help), write)
}

const fn histogram(
    name: &'static str,
    labels: Labels,
    help: &'static str,
    write: WriteSamples,
) -> Metric {
    (Family::new(Kind::Histogram, name, labels, help), write)
}

fn scalar(samples: &mut Samples<'_>, value: u64) {
    samples.add(&[], value);
}

/// Adds one series for each value of the last label.
fn labelled(
    samples: &mut Samples<'_>,
    labels: &[&str],
    counts: impl Iterator<Item = (&'static str, u64)>,
) {
    for (last, count) in counts {
        samples.add(&[labels, &[last]].concat(), count);
    }
}

fn latency(samples: &mut Samples<'_>, labels: &[&str], totals: &Totals) {
    samples.histogram(
        labels,
        &LATENCY_BUCKET_BOUNDS,
        totals.latency(),
        totals.latency_seconds(),
    );
}

/// Adds one series for each release.
fn per_release(samples: &mut Samples<'_>, view: &View<'_>, value: fn(&ReleaseMetrics) -> u64) {
    for release in &view.routes.releases {
        samples.add(&labels(release), value(release));
    }
}

fn labels(release: &ReleaseMetrics) -> [&str; 3] {
    let ReleaseLabels {
        app,
        environment,
        release,
    } = &release.labels;
    [app, environment, release]
}
