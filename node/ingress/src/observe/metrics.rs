//! The page of figures. docs/ingress.md explains each family; a test holds the two together.
//!
//! `fleet_ingress_*` are of this process and only grow until it ends. `fleet_release_*` are of the
//! releases that the table or a request knows, of those alone that were asked for anything; their
//! labels are names out of the table, never out of a request, so nobody outside can add one.

use std::time::Duration;

use fleet_metrics::{Family, Kind, Page, Process, Samples};

use super::Observer;
use super::request_stats::{BOUNDS, ReleaseLabels, Totals};

#[derive(Debug)]
pub(crate) struct RouteMetrics {
    pub(crate) route_version: u64,
    /// Since the table in use was applied; none when none ever was.
    pub(crate) table_age: Option<Duration>,
    pub(crate) upstreams: u64,
    pub(crate) ejected: u64,
    pub(crate) in_flight: u64,
    /// Requests that wait for another table.
    pub(crate) held: u64,
    /// Those that were asked for anything, in the order of their names.
    pub(crate) releases: Vec<ReleaseMetrics>,
    /// Of releases that nobody knows any more.
    pub(crate) retired: Totals,
}

#[derive(Debug)]
pub(crate) struct ReleaseMetrics {
    pub(crate) labels: ReleaseLabels,
    pub(crate) totals: Totals,
    pub(crate) in_flight: u64,
}

/// What is told.
struct View<'a> {
    observer: &'a Observer,
    routes: &'a RouteMetrics,
    total: Totals,
    /// Client connections open now.
    connections: usize,
}

type Write = fn(&mut Samples<'_>, &View<'_>);

const NONE: &[&str] = &[];
const RELEASE: &[&str] = &["app", "environment", "release"];

/// The page as of now.
pub(crate) fn render(
    observer: &Observer,
    process: &Process,
    routes: &RouteMetrics,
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
    for (family, write) in INGRESS.iter().chain(&RELEASES) {
        write(&mut page.family(family), &view);
    }
    process.write(&mut page);
    page.into_text()
}

const INGRESS: [(Family, Write); 22] = [
    (
        Family::new(
            Kind::Counter,
            "fleet_ingress_requests_total",
            &["code"],
            "requests that have ended, by class of their status; none: the client left before",
        ),
        |samples, view| labelled(samples, &[], view.total.requests()),
    ),
    (
        Family::new(
            Kind::Gauge,
            "fleet_ingress_requests_in_flight",
            NONE,
            "requests that frontends are busy with, and upgraded connections",
        ),
        |samples, view| scalar(samples, view.routes.in_flight),
    ),
    (
        Family::new(
            Kind::Gauge,
            "fleet_ingress_requests_held",
            NONE,
            "requests that wait for a table that can serve them",
        ),
        |samples, view| scalar(samples, view.routes.held),
    ),
    (
        Family::new(
            Kind::Histogram,
            "fleet_ingress_request_duration_seconds",
            NONE,
            "time from a request to the head of its response",
        ),
        |samples, view| latency(samples, &[], &view.total),
    ),
    (
        Family::new(
            Kind::Counter,
            "fleet_ingress_received_bytes_total",
            NONE,
            "bytes of requests' bodies, and of clients through upgraded connections",
        ),
        |samples, view| scalar(samples, view.total.received()),
    ),
    (
        Family::new(
            Kind::Counter,
            "fleet_ingress_sent_bytes_total",
            NONE,
            "bytes of responses' bodies, and to clients through upgraded connections",
        ),
        |samples, view| scalar(samples, view.total.sent()),
    ),
    (
        Family::new(
            Kind::Counter,
            "fleet_ingress_retries_total",
            NONE,
            "attempts after one that failed",
        ),
        |samples, view| scalar(samples, view.total.retries()),
    ),
    (
        Family::new(
            Kind::Counter,
            "fleet_ingress_resends_total",
            NONE,
            "retries of what a frontend may have seen before",
        ),
        |samples, view| scalar(samples, view.total.resends()),
    ),
    (
        Family::new(
            Kind::Counter,
            "fleet_ingress_ejections_total",
            NONE,
            "times that a frontend that kept failing was left alone",
        ),
        |samples, view| scalar(samples, view.total.ejections()),
    ),
    (
        Family::new(
            Kind::Counter,
            "fleet_ingress_pages_total",
            &["reason"],
            "answers by the ingress itself",
        ),
        |samples, view| labelled(samples, &[], view.total.pages()),
    ),
    (
        Family::new(
            Kind::Counter,
            "fleet_ingress_connections_total",
            NONE,
            "client connections accepted",
        ),
        |samples, view| scalar(samples, view.observer.counters.accepted.get()),
    ),
    (
        Family::new(
            Kind::Gauge,
            "fleet_ingress_connections_open",
            NONE,
            "client connections open",
        ),
        |samples, view| scalar(samples, view.connections as u64),
    ),
    (
        Family::new(
            Kind::Counter,
            "fleet_ingress_connections_refused_total",
            NONE,
            "connections closed for want of the PROXY header that they had to begin with, or because their address \
             had opened too many",
        ),
        |samples, view| scalar(samples, view.observer.counters.refused.get()),
    ),
    (
        Family::new(
            Kind::Counter,
            "fleet_ingress_connections_malformed_total",
            NONE,
            "connections closed over what is no HTTP, or ambiguous",
        ),
        |samples, view| scalar(samples, view.observer.counters.malformed.get()),
    ),
    (
        Family::new(
            Kind::Counter,
            "fleet_ingress_accept_errors_total",
            NONE,
            "times that no connection could be accepted for want of descriptors or memory",
        ),
        |samples, view| scalar(samples, view.observer.counters.accept_errors.get()),
    ),
    (
        Family::new(
            Kind::Counter,
            "fleet_ingress_buffer_overflows_total",
            NONE,
            "request bodies that were streamed because there was no space to buffer them",
        ),
        |samples, view| scalar(samples, view.observer.counters.unbuffered.get()),
    ),
    (
        Family::new(
            Kind::Counter,
            "fleet_ingress_tls_handshakes_total",
            &["result"],
            "TLS handshakes: full, resumed by a ticket, failed",
        ),
        |samples, view| labelled(samples, &[], view.observer.counters.handshakes()),
    ),
    (
        Family::new(
            Kind::Gauge,
            "fleet_ingress_table_generation",
            NONE,
            "generation of the route table in use; 0: there was none yet",
        ),
        |samples, view| scalar(samples, view.routes.route_version),
    ),
    (
        Family::new(
            Kind::Gauge,
            "fleet_ingress_table_age_seconds",
            NONE,
            "how long ago that table was put to use",
        ),
        |samples, view| {
            if let Some(age) = view.routes.table_age {
                samples.add(&[], age.as_secs_f64());
            }
        },
    ),
    (
        Family::new(
            Kind::Gauge,
            "fleet_ingress_frontends",
            NONE,
            "frontends that the table names",
        ),
        |samples, view| scalar(samples, view.routes.upstreams),
    ),
    (
        Family::new(
            Kind::Gauge,
            "fleet_ingress_frontends_ejected",
            NONE,
            "frontends that are left alone for a while, for they kept failing",
        ),
        |samples, view| scalar(samples, view.routes.ejected),
    ),
    (
        Family::new(
            Kind::Counter,
            "fleet_ingress_access_log_lines_total",
            &["result"],
            "lines of the access log, written or lost",
        ),
        |samples, view| {
            if let Some(log) = &view.observer.log {
                samples
                    .add(&["written"], log.written())
                    .add(&["lost"], log.lost());
            }
        },
    ),
];

const RELEASES: [(Family, Write); 9] = [
    (
        Family::new(
            Kind::Counter,
            "fleet_release_requests_total",
            &["app", "environment", "release", "code"],
            "requests that have ended, by class of their status",
        ),
        |samples, view| {
            for release in &view.routes.releases {
                labelled(samples, &labels(release), release.totals.requests());
            }
        },
    ),
    (
        Family::new(
            Kind::Gauge,
            "fleet_release_requests_in_flight",
            RELEASE,
            "requests that frontends of the release are busy with",
        ),
        |samples, view| per_release(samples, view, |release| release.in_flight),
    ),
    (
        Family::new(
            Kind::Histogram,
            "fleet_release_request_duration_seconds",
            RELEASE,
            "time from a request to the head of its response",
        ),
        |samples, view| {
            for release in &view.routes.releases {
                latency(samples, &labels(release), &release.totals);
            }
        },
    ),
    (
        Family::new(
            Kind::Counter,
            "fleet_release_received_bytes_total",
            RELEASE,
            "bytes of requests' bodies, and of clients through upgraded connections",
        ),
        |samples, view| per_release(samples, view, |release| release.totals.received()),
    ),
    (
        Family::new(
            Kind::Counter,
            "fleet_release_sent_bytes_total",
            RELEASE,
            "bytes of responses' bodies, and to clients through upgraded connections",
        ),
        |samples, view| per_release(samples, view, |release| release.totals.sent()),
    ),
    (
        Family::new(
            Kind::Counter,
            "fleet_release_retries_total",
            RELEASE,
            "attempts after one that failed",
        ),
        |samples, view| per_release(samples, view, |release| release.totals.retries()),
    ),
    (
        Family::new(
            Kind::Counter,
            "fleet_release_resends_total",
            RELEASE,
            "retries of what a frontend may have seen before",
        ),
        |samples, view| per_release(samples, view, |release| release.totals.resends()),
    ),
    (
        Family::new(
            Kind::Counter,
            "fleet_release_ejections_total",
            RELEASE,
            "times that a frontend that kept failing was left alone",
        ),
        |samples, view| per_release(samples, view, |release| release.totals.ejections()),
    ),
    (
        Family::new(
            Kind::Counter,
            "fleet_release_pages_total",
            &["app", "environment", "release", "reason"],
            "answers by the ingress itself",
        ),
        |samples, view| {
            for release in &view.routes.releases {
                let pages = release.totals.pages().filter(|(_, count)| *count != 0);
                labelled(samples, &labels(release), pages);
            }
        },
    ),
];

fn scalar(samples: &mut Samples<'_>, value: u64) {
    samples.add(&[], value);
}

/// A series for each value of the last label.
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
    samples.histogram(labels, &BOUNDS, totals.latency(), totals.latency_seconds());
}

/// A series for each release.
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
