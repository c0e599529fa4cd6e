//! One frontend as this ingress knows it: address, requests in flight, record of failures,
//! connections.
//!
//! A slot outlives the tables that name it. It is shared by all of them, so a swap of tables
//! changes nothing for a frontend that stays.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use fleet_proto::internal::FrontendLoad;
use fleet_proto::internal::backend::Protocol;

use super::balancer::{self, Availability, Candidate};
use super::ejection::Ejection;
use super::load::{Load, Outcome};
use crate::net::address::Address;
use crate::observe::RequestStats;
use crate::shards::Padded;

/// What the engine keeps of a frontend. The deciding code only tells it when to let go.
pub(crate) trait Connections: Default + Send + Sync + 'static {
    /// No request will come any more: close what is idle.
    fn close_idle(&self);
}

impl Connections for () {
    fn close_idle(&self) {}
}

/// Unique for ever in a cluster.
pub(crate) type UpstreamId = u64;

#[derive(Debug)]
pub(crate) struct Upstream<C> {
    pub(crate) id: UpstreamId,
    pub(crate) address: Address,
    pub(crate) protocol: Protocol,
    pub(crate) connections: C,
    pub(crate) load: Load,
    /// Of the release that it is of.
    pub(crate) stats: Arc<RequestStats>,
    in_flight: Padded<AtomicU64>,
    /// Of those in flight, what has no end of its own and mostly rests: WebSockets, event streams.
    long_lived: AtomicU64,
    /// No table names it any more.
    withdrawn: AtomicBool,
    /// Copy of the end of the absence in `ejection`, read without its lock.
    ejected_until_ms: AtomicU64,
    /// Whether `ejection` has anything that an answer would wipe.
    failing: AtomicBool,
    ejection: Mutex<Ejection>,
    /// When the balancer first looked at it; 0 before. Then its warming up begins.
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
            ..self.load.take()
        };
        let counted = load.sent > 0 || load.requests > 0 || load.connection_errors > 0;
        (counted || load.in_flight > 0 || load.ejected).then_some(load)
    }

    pub(crate) fn in_flight(&self) -> u64 {
        self.in_flight.0.load(Ordering::SeqCst)
    }

    pub(crate) fn is_ejected(&self, now_ms: u64) -> bool {
        now_ms < self.ejected_until_ms.load(Ordering::Relaxed)
    }

    pub(crate) fn is_withdrawn(&self) -> bool {
        self.withdrawn.load(Ordering::SeqCst)
    }

    /// How it looks to the balancer.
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
            weight: self.slow_start_weight(now_ms),
        }
    }

    /// Counts an attempt's beginning: there is a connection for it.
    pub(crate) fn attempt_started(&self) {
        self.load.count_sent();
    }

    fn slow_start_weight(&self, now_ms: u64) -> u32 {
        let first_seen_ms = self.first_seen_ms.load(Ordering::Relaxed);
        if first_seen_ms == 0 {
            // Of two that see it first at once, either is right.
            self.first_seen_ms.store(now_ms.max(1), Ordering::Relaxed);
            return balancer::slow_start_weight(0);
        }
        balancer::slow_start_weight(now_ms.saturating_sub(first_seen_ms))
    }

    /// Counts an attempt's end and keeps the record that ejects.
    pub(crate) fn attempt_ended(&self, outcome: Outcome, now_ms: u64) {
        self.load.count(outcome);
        match outcome {
            Outcome::Responded { latency, .. } => {
                if self.failing.load(Ordering::Relaxed) {
                    let mut ejection = self.ejection();
                    let sent_ms = now_ms.saturating_sub(latency.as_millis() as u64);
                    if ejection.record_response(sent_ms, now_ms) {
                        self.ejected_until_ms.store(0, Ordering::Relaxed);
                        self.failing.store(false, Ordering::Relaxed);
                    }
                }
            }
            Outcome::Failed => {
                let mut ejection = self.ejection();
                self.failing.store(true, Ordering::Relaxed);
                if let Some(until_ms) = ejection.record_failure(now_ms) {
                    self.ejected_until_ms.store(until_ms, Ordering::Relaxed);
                    self.stats.count_ejection();
                    tracing::warn!(
                        frontend = self.id,
                        address = %self.address,
                        for_ms = until_ms - now_ms,
                        "ejected a frontend that keeps failing"
                    );
                }
            }
        }
    }

    /// To be called by the table alone.
    pub(crate) fn set_withdrawn(&self, withdrawn: bool) {
        self.withdrawn.store(withdrawn, Ordering::SeqCst);
        if withdrawn {
            self.connections.close_idle();
        }
    }

    /// One request more; see `pin` for the order this has to happen in.
    pub(crate) fn start_request(&self) {
        self.in_flight.0.fetch_add(1, Ordering::SeqCst);
    }

    /// Of the requests that have entered one turns out to have no end of its own.
    pub(crate) fn mark_long_lived(&self) {
        self.long_lived.fetch_add(1, Ordering::Relaxed);
    }

    /// It has ended all the same.
    pub(crate) fn end_long_lived(&self) {
        self.long_lived.fetch_sub(1, Ordering::Relaxed);
    }

    /// One request less. True when the last one of a withdrawn frontend has ended.
    pub(crate) fn end_request(&self) -> bool {
        self.in_flight.0.fetch_sub(1, Ordering::SeqCst) == 1 && self.is_withdrawn()
    }

    fn ejection(&self) -> std::sync::MutexGuard<'_, Ejection> {
        self.ejection.lock().unwrap_or_else(PoisonError::into_inner)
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
    fn probation_ends_with_an_answer_after_the_absence() {
        let upstream = upstream();
        (0..3).for_each(|now_ms| upstream.attempt_ended(Outcome::Failed, now_ms));
        assert!(upstream.is_ejected(100));
        // Asked before: no news.
        upstream.attempt_ended(response(100), 100);
        assert!(upstream.is_ejected(101));
        upstream.attempt_ended(response(1), 2_000);
        upstream.attempt_ended(Outcome::Failed, 2_001);
        assert!(!upstream.is_ejected(2_002), "a single failure ejected it");
    }

    #[test]
    fn who_answers_while_all_are_absent_is_back_at_once() {
        let upstream = upstream();
        (0..3).for_each(|now_ms| upstream.attempt_ended(Outcome::Failed, now_ms));
        upstream.attempt_ended(response(50), 100);
        assert!(!upstream.is_ejected(101));
    }

    #[test]
    fn what_lasts_is_no_load_but_keeps_the_upstream_busy() {
        let upstream = upstream();
        upstream.start_request();
        upstream.start_request();
        upstream.mark_long_lived();
        let candidate = upstream.candidate(&[], 0);
        assert_eq!((candidate.in_flight, candidate.long_lived), (1, 1));
        assert_eq!(upstream.in_flight(), 2);
    }
}
