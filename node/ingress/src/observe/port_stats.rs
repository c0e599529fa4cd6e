//! The counters and metrics of balancers. A UDP flow counts as a connection.

use std::sync::Arc;

use fleet_metrics::{Family, Kind, Page};

use super::connection_stats::Counter;

#[derive(Debug, Default)]
pub(crate) struct PortStats {
    results: [Counter; Admission::ALL.len()],
    /// The forwarded connections that have ended.
    closed: Counter,
    pub(crate) received: Counter,
    pub(crate) sent: Counter,
    pub(crate) connect_errors: Counter,
    pub(crate) dropped_datagrams: Counter,
}

/// What happened to a new connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    Forwarded,
    /// The client is not in the allowlist, or its PROXY header is missing.
    Forbidden,
    /// The environment is in maintenance mode.
    Maintenance,
    /// A limit of the node or of the environment is reached.
    Limited,
    /// No upstream accepted it.
    Unavailable,
}

impl Admission {
    const ALL: [(Self, &'static str); 5] = [
        (Self::Forwarded, "forwarded"),
        (Self::Forbidden, "forbidden"),
        (Self::Maintenance, "maintenance"),
        (Self::Limited, "limited"),
        (Self::Unavailable, "unavailable"),
    ];
}

/// Counts a forwarded connection as open until it is dropped.
#[derive(Debug)]
pub(crate) struct OpenConnection<'a>(&'a PortStats);

impl PortStats {
    pub(crate) fn count(&self, admission: Admission) {
        self.results[admission as usize].increment();
    }

    pub(crate) fn count_forwarded(&self) -> OpenConnection<'_> {
        self.count(Admission::Forwarded);
        OpenConnection(self)
    }

    fn open(&self) -> u64 {
        let closed = self.closed.get();
        let forwarded = self.results[Admission::Forwarded as usize].get();
        forwarded.saturating_sub(closed)
    }
}

impl Drop for OpenConnection<'_> {
    fn drop(&mut self) {
        self.0.closed.increment();
    }
}

#[derive(Debug)]
pub(crate) struct PortMetrics {
    /// The values of [`PORT_LABELS`].
    pub(crate) labels: [String; 4],
    pub(crate) listening: bool,
    pub(crate) stats: Arc<PortStats>,
}

const PORT_LABELS: &[&str] = &["app", "environment", "balancer", "port"];

pub(super) fn write(page: &mut Page, ports: &[PortMetrics]) {
    let mut samples = page.family(&CONNECTIONS);
    for port in ports {
        let [app, environment, balancer, number] = &port.labels;
        for (admission, result) in Admission::ALL {
            let count = port.stats.results[admission as usize].get();
            samples.add(&[app, environment, balancer, number, result], count);
        }
    }
    for (family, value) in &SCALARS {
        let mut samples = page.family(family);
        for port in ports {
            samples.add(&port.labels.each_ref().map(String::as_str), value(port));
        }
    }
}

const CONNECTIONS: Family = Family::new(
    Kind::Counter,
    "fleet_balancer_connections_total",
    &["app", "environment", "balancer", "port", "result"],
    "new TCP connections and UDP flows by result: forwarded, forbidden, maintenance, limited or unavailable",
);

type Value = fn(&PortMetrics) -> u64;

/// A family with one series for each port.
const fn scalar(
    kind: Kind,
    name: &'static str,
    help: &'static str,
    value: Value,
) -> (Family, Value) {
    (Family::new(kind, name, PORT_LABELS, help), value)
}

const SCALARS: [(Family, Value); 6] = [
    scalar(
        Kind::Gauge,
        "fleet_balancer_connections_open",
        "TCP connections and UDP flows that are being forwarded",
        |port| port.stats.open(),
    ),
    scalar(
        Kind::Counter,
        "fleet_balancer_received_bytes_total",
        "bytes forwarded from clients",
        |port| port.stats.received.get(),
    ),
    scalar(
        Kind::Counter,
        "fleet_balancer_sent_bytes_total",
        "bytes forwarded to clients",
        |port| port.stats.sent.get(),
    ),
    scalar(
        Kind::Counter,
        "fleet_balancer_connect_errors_total",
        "connections and flows that a frontend did not accept",
        |port| port.stats.connect_errors.get(),
    ),
    scalar(
        Kind::Counter,
        "fleet_balancer_dropped_datagrams_total",
        "datagrams of open flows that could not be queued or sent",
        |port| port.stats.dropped_datagrams.get(),
    ),
    scalar(
        Kind::Gauge,
        "fleet_balancer_listening",
        "1 if the port is open, 0 if it could not be opened",
        |port| port.listening.into(),
    ),
];
