//! The request limits of an environment: concurrency and rate, in total and per client address.

use std::net::IpAddr;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use fleet_proto::internal::{EnvironmentRoutes, RouteLimit};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::per_ip::{IpPermit, PerIpTable};
use super::rate_limit::{RateLimit, RetryAfter};

/// A scope is a number that separates the counters of one limit from others in the [`PerIpTable`].
/// The node-wide limits use 0 and 1, and each environment gets a higher number.
pub(super) const CONNECTIONS_SCOPE: u64 = 0;
pub(super) const HANDSHAKES_SCOPE: u64 = 1;
static NEXT_SCOPE: AtomicU64 = AtomicU64::new(2);

/// The counters for the requests of all clients of one environment.
#[derive(Debug)]
pub(crate) struct EnvironmentUsage {
    scope: u64,
    in_flight: AtomicU32,
    /// The state of the rate limit: when the next request is due at an even rate, in nanoseconds
    /// since the ingress started.
    next_due_ns: AtomicU64,
    held: Arc<Semaphore>,
}

/// Counts a request as in flight until it is dropped, after the last byte of the response.
#[derive(Debug, Default)]
pub(crate) struct Permit {
    usage: Option<Arc<EnvironmentUsage>>,
    ip_permit: Option<IpPermit>,
    /// The maximum size of the request body in bytes.
    pub(crate) max_body: Option<NonZeroU64>,
}

/// Returns whether `routes` has any limit. Limits whose values are all 0 must already have been
/// removed from `routes`.
pub(crate) fn has_limits(routes: &EnvironmentRoutes) -> bool {
    routes.requests.is_some() || routes.address_requests.is_some() || routes.body_bytes != 0
}

impl EnvironmentUsage {
    pub(crate) fn new() -> Self {
        Self {
            scope: NEXT_SCOPE.fetch_add(1, Ordering::Relaxed),
            in_flight: AtomicU32::new(0),
            next_due_ns: AtomicU64::new(0),
            held: Arc::new(Semaphore::new(super::MAX_HELD_REQUESTS)),
        }
    }

    /// Counts a request as waiting for an upstream, unless too many are.
    pub(crate) fn hold(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.held).try_acquire_owned().ok()
    }

    pub(crate) fn held(&self) -> usize {
        super::MAX_HELD_REQUESTS - self.held.available_permits()
    }

    /// Counts a request of `client`, unless it exceeds a limit in `routes`.
    pub(crate) fn acquire(
        self: &Arc<Self>,
        routes: &EnvironmentRoutes,
        per_ip: &Arc<PerIpTable>,
        client: IpAddr,
        now_ns: u64,
    ) -> Result<Permit, RetryAfter> {
        let total = routes.requests.unwrap_or_default();
        // Check the total limit first, so that its rejection does not use up the client's own
        // allowance.
        self.check_total(total, now_ns)?;
        let ip_permit = routes.address_requests.map(|limit| {
            per_ip.acquire(
                self.scope,
                client,
                max_in_flight(limit),
                rate(limit),
                now_ns,
            )
        });
        let ip_permit = ip_permit.transpose()?;
        let mut permit = self.acquire_total(total, now_ns)?;
        permit.ip_permit = ip_permit;
        permit.max_body = NonZeroU64::new(routes.body_bytes);
        Ok(permit)
    }

    /// Checks whether one more request would be admitted, without counting it.
    fn check_total(&self, limit: RouteLimit, now_ns: u64) -> Result<(), RetryAfter> {
        if self.in_flight.load(Ordering::Acquire) >= max_in_flight(limit).unwrap_or(u32::MAX) {
            return Err(RetryAfter(0));
        }
        let next_due_ns = self.next_due_ns.load(Ordering::Acquire);
        let next = rate(limit).map(|rate| rate.admit(next_due_ns, now_ns));
        next.transpose().map(drop)
    }

    fn acquire_total(
        self: &Arc<Self>,
        limit: RouteLimit,
        now_ns: u64,
    ) -> Result<Permit, RetryAfter> {
        let (set_order, fetch_order) = (Ordering::AcqRel, Ordering::Acquire);
        // Count the request as in flight before applying the rate limit, because only the count can
        // be undone: if the rate limit rejects the request, the permit is dropped.
        let mut permit = Permit::default();
        if let Some(max) = max_in_flight(limit) {
            let increment = |n: u32| (n < max).then(|| n + 1);
            let counted = self
                .in_flight
                .fetch_update(set_order, fetch_order, increment);
            counted.map_err(|_| RetryAfter(0))?;
            permit.usage = Some(Arc::clone(self));
        }
        if let Some(rate) = rate(limit) {
            let mut retry_after = RetryAfter(0);
            let next = |next_due_ns| {
                rate.admit(next_due_ns, now_ns)
                    .map_err(|wait| retry_after = wait)
                    .ok()
            };
            if self
                .next_due_ns
                .fetch_update(set_order, fetch_order, next)
                .is_err()
            {
                return Err(retry_after);
            }
        }
        Ok(permit)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        if let Some(usage) = &self.usage {
            usage.in_flight.fetch_sub(1, Ordering::AcqRel);
        }
    }
}

fn max_in_flight(limit: RouteLimit) -> Option<u32> {
    (limit.in_flight != 0).then_some(limit.in_flight)
}

fn rate(limit: RouteLimit) -> Option<RateLimit> {
    RateLimit::new(limit.per_second, limit.burst)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(in_flight: u32, per_second: u32, burst: u32) -> RouteLimit {
        RouteLimit {
            in_flight,
            per_second,
            burst,
        }
    }

    #[test]
    fn a_rate_limited_request_is_not_counted_as_in_flight() {
        let usage = Arc::new(EnvironmentUsage::new());
        let limit = limit(3, 1, 1);
        let first = usage.acquire_total(limit, 1).unwrap();
        assert!(first.usage.is_some());
        for _ in 0..10 {
            assert_eq!(
                usage.acquire_total(limit, 1).unwrap_err(),
                RetryAfter(1_000_000_000)
            );
        }
        assert_eq!(usage.in_flight.load(Ordering::SeqCst), 1);
    }

    #[test]
    fn concurrent_requests_never_exceed_the_limit() {
        let usage = Arc::new(EnvironmentUsage::new());
        let highest = AtomicU32::new(0);
        let admitted = AtomicU32::new(0);
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    for now_ns in 0..5_000 {
                        let Ok(permit) = usage.acquire_total(limit(2, 0, 0), now_ns) else {
                            continue;
                        };
                        highest.fetch_max(usage.in_flight.load(Ordering::SeqCst), Ordering::SeqCst);
                        admitted.fetch_add(1, Ordering::SeqCst);
                        drop(permit);
                    }
                });
            }
        });
        assert!((1..=2).contains(&highest.load(Ordering::SeqCst)));
        assert!(admitted.load(Ordering::SeqCst) > 0);
        assert_eq!(usage.in_flight.load(Ordering::SeqCst), 0);
    }
}
