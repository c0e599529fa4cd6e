//! The state of one upstream: its address, requests in flight, failures and connections. After
//! repeated failures it is ejected: load balancing avoids it for a while.
//!
//! All route tables that contain an upstream share this state, so replacing the table does not
//! affect it.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use fleet_network::Address;
use fleet_proto::internal::FrontendLoad;
use fleet_proto::internal::backend::Protocol;

use super::ejection::Ejection;
use super::gate::Gate;
use super::load::{Load, Outcome};
use super::load_balancing::{self, Availability, Candidate};
use super::outlier::Outlier;
use crate::lock;
use crate::observe::RequestStats;
use crate::shards::Padded;

/// The connection pool of an upstream. Routing only needs to close it.
pub(crate) trait Connections: Default + Send + Sync + 'static {
    /// Closes idle connections, because the upstream gets no more requests.
    fn close_idle(&self);
}

impl Connections for () {
    fn close_idle(&self) {}
}

/// The frontend id. It is never reused within a cluster.
pub(crate) type UpstreamId = u64;

/// Identifies an upstream in a table. A frontend has one upstream for HTTP, and one for each of its
/// ports that gets plain TCP or UDP traffic, so that the failures of one port do not eject the
/// others.
pub(super) type UpstreamKey = (UpstreamId, Option<(Protocol, Address)>);

pub(super) fn upstream_key(id: UpstreamId, protocol: Protocol, address: &Address) -> UpstreamKey {
    let is_tcp_or_udp = matches!(protocol, Protocol::Tcp | Protocol::Udp);
    (id, is_tcp_or_udp.then(|| (protocol, address.clone())))
}

/// A frontend, as the ingress sees it.
#[derive(Debug)]
pub(crate) struct Upstream<C> {
    pub(crate) id: UpstreamId,
    pub(crate) address: Address,
    pub(crate) protocol: Protocol,
    pub(crate) connections: C,
    pub(crate) load: Load,
    pub(crate) gate: Gate,
    pub(crate) outlier: Outlier,
    /// The counters of the upstream's release.
    pub(crate) stats: Arc<RequestStats>,
    in_flight: Padded<AtomicU64>,
    /// The part of `in_flight` that is long-lived and mostly idle: WebSockets and event streams.
    long_lived: AtomicU64,
    /// The upstream is no longer in the table.
    withdrawn: AtomicBool,
    /// A copy of the end time in `ejection`, which can be read without the lock.
    ejected_until_ms: AtomicU64,
    /// Whether `ejection` has failures that a response would clear.
    failing: AtomicBool,
    ejection: Mutex<Ejection>,
    /// When load balancing first considered the upstream, which begins its slow start. 0 before
    /// that.
    first_seen_ms: AtomicU64,
}

impl<C: Connections> Upstream<C> {
    pub(crate) fn new(
        id: UpstreamId,
        address: Address,
        protocol: Protocol,
        stats: Arc<RequestStats>,
    ) -> Self {
        Self {
            id,
            address,
            protocol,
            connections: C::default(),
            load: Load::new(),
            gate: Gate::default(),
            outlier: Outlier::default(),
            stats,
            in_flight: Padded::default(),
            long_lived: AtomicU64::new(0),
            withdrawn: AtomicBool::new(false),
            ejected_until_ms: AtomicU64::new(0),
            failing: AtomicBool::new(false),
            ejection: Mutex::default(),
            first_seen_ms: AtomicU64::new(0),
        }
    }

    /// Takes the counters for a status report. Returns `None` if there is nothing to report.
    pub(crate) fn take_load(&self, now_ms: u64) -> Option<FrontendLoad> {
        let load = FrontendLoad {
            frontend_id: self.id,
            in_flight: self.in_flight(),
            ejected: self.is_ejected(now_ms),
            keeps_failing: self.outlier.keeps_failing(now_ms),
            is_silent: self.outlier.is_silent(now_ms),
            waiting: self.gate.waiting() as u64,
            ..self.load.take()
        };
        let counted =
            load.sent > 0 || load.requests > 0 || load.connection_errors > 0 || load.refused > 0;
        (counted || load.in_flight > 0 || load.ejected).then_some(load)
    }

    pub(crate) fn in_flight(&self) -> u64 {
        self.in_flight.0.load(Ordering::SeqCst)
    }

    pub(crate) fn is_ejected(&self, now_ms: u64) -> bool {
        now_ms < self.ejected_until_ms.load(Ordering::Relaxed) || self.outlier.is_ejected(now_ms)
    }

    pub(crate) fn is_withdrawn(&self) -> bool {
        self.withdrawn.load(Ordering::SeqCst)
    }

    /// Returns the upstream's state for load balancing. `tried` has the upstreams of the request's
    /// earlier attempts.
    pub(crate) fn candidate(&self, tried: &[UpstreamId], now_ms: u64) -> Candidate {
        let availability = if tried.contains(&self.id) {
            Availability::Tried
        } else if self.is_ejected(now_ms) {
            Availability::Ejected
        } else {
            Availability::Available
        };
        let all = self.in_flight.0.load(Ordering::Relaxed);
        let long_lived = self.long_lived.load(Ordering::Relaxed);
        Candidate {
            in_flight: all.saturating_sub(long_lived),
            long_lived,
            availability,
            // A cold upstream is better than a queue.
            weight: if self.gate.waiting() > 0 {
                0
            } else {
                self.slow_start_weight(now_ms)
            },
        }
    }

    /// Counts an attempt that has a connection, or waits at the gate.
    pub(crate) fn attempt_started(&self) {
        self.load.count_sent();
    }

    fn slow_start_weight(&self, now_ms: u64) -> u32 {
        let first_seen_ms = self.first_seen_ms.load(Ordering::Relaxed);
        if first_seen_ms == 0 {
            // If two threads race here, either value is fine.
            self.first_seen_ms.store(now_ms.max(1), Ordering::Relaxed);
            return load_balancing::slow_start_weight(0);
        }
        load_balancing::slow_start_weight(now_ms.saturating_sub(first_seen_ms))
    }

    /// Counts the outcome of an attempt, and updates the ejection state.
    pub(crate) fn attempt_ended(&self, outcome: Outcome, now_ms: u64) {
        self.load.count(outcome);
        match outcome {
            Outcome::Responded { latency, .. } | Outcome::Connected { latency } => {
                if self.failing.load(Ordering::Relaxed) {
                    let mut ejection = lock(&self.ejection);
                    let sent_ms = now_ms.saturating_sub(latency.as_millis() as u64);
                    if ejection.record_response(sent_ms, now_ms) {
                        self.ejected_until_ms.store(0, Ordering::Relaxed);
                        self.failing.store(false, Ordering::Relaxed);
                    }
                }
            }
            Outcome::Failed => {
                let mut ejection = lock(&self.ejection);
                self.failing.store(true, Ordering::Relaxed);
                if let Some(until_ms) = ejection.record_failure(now_ms) {
                    self.ejected_until_ms.store(until_ms, Ordering::Relaxed);
                    self.stats.count_ejection();
                    tracing::warn!(
                        frontend = self.id,
                        address = %self.address,
                        for_ms = until_ms - now_ms,
                        "ejected a frontend after repeated failures"
                    );
                }
            }
        }
    }

    /// Records whether the upstream has left the route table. Only the router may call this.
    pub(crate) fn set_withdrawn(&self, withdrawn: bool) {
        self.withdrawn.store(withdrawn, Ordering::SeqCst);
        if withdrawn {
            self.connections.close_idle();
        }
    }

    /// Counts a request as in flight. The module `router` explains the memory ordering.
    pub(crate) fn start_request(&self) {
        self.in_flight.0.fetch_add(1, Ordering::SeqCst);
    }

    /// Marks one request in flight as long-lived.
    pub(crate) fn mark_long_lived(&self) {
        self.long_lived.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn end_long_lived(&self) {
        self.long_lived.fetch_sub(1, Ordering::Relaxed);
    }

    /// Returns true if this was the last request of a withdrawn upstream.
    pub(crate) fn end_request(&self) -> bool {
        self.in_flight.0.fetch_sub(1, Ordering::SeqCst) == 1 && self.is_withdrawn()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::observe::ReleaseLabels;

    fn upstream() -> Upstream<()> {
        let address = "127.0.0.1:1".parse().expect("an address");
        let stats = RequestStats::new(ReleaseLabels::new("shop", "prod", "R1"));
        Upstream::new(1, address, Protocol::Http1, Arc::new(stats))
    }

    fn response(after_ms: u64) -> Outcome {
        Outcome::Responded {
            status: 200,
            latency: Duration::from_millis(after_ms),
        }
    }

    #[test]
    fn a_response_after_the_ejection_clears_the_failures() {
        let upstream = upstream();
        (0..3).for_each(|now_ms| upstream.attempt_ended(Outcome::Failed, now_ms));
        assert!(upstream.is_ejected(100));
        // This request was sent before the ejection, so its response is ignored.
        upstream.attempt_ended(response(100), 100);
        assert!(upstream.is_ejected(101));
        upstream.attempt_ended(response(1), 2_000);
        upstream.attempt_ended(Outcome::Failed, 2_001);
        assert!(!upstream.is_ejected(2_002), "a single failure ejected it");
    }

    #[test]
    fn a_response_to_a_request_sent_during_the_ejection_ends_it() {
        let upstream = upstream();
        (0..3).for_each(|now_ms| upstream.attempt_ended(Outcome::Failed, now_ms));
        upstream.attempt_ended(response(50), 100);
        assert!(!upstream.is_ejected(101));
    }

    #[test]
    fn long_lived_requests_are_counted_separately_for_load_balancing() {
        let upstream = upstream();
        upstream.start_request();
        upstream.start_request();
        upstream.mark_long_lived();
        let candidate = upstream.candidate(&[], 0);
        assert_eq!((candidate.in_flight, candidate.long_lived), (1, 1));
        assert_eq!(upstream.in_flight(), 2);
    }
}
