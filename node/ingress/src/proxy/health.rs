//! The health check for load balancers in front of the ingress.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use http::header::CACHE_CONTROL;
use http::{HeaderValue, Method, Request, Response, StatusCode};

use super::Proxy;
use super::response_body::{ResponseBody, text_response};
use crate::clock::now_ms;
use crate::protocol::HEALTH_PATH;

/// A load balancer counts as present for this long after its last check: twice Cloudflare's default
/// interval.
const LOAD_BALANCER_PRESENT_MS: u64 = 120_000;

/// Longer than an election.
const LEADERLESS_MS: u64 = 5_000;

#[derive(Debug, Default)]
pub(crate) struct Health {
    /// The process is stopping, and no other process takes over its sockets.
    stopping: AtomicBool,
    /// The time until which a load balancer counts as present, in milliseconds since
    /// `Proxy::started`.
    load_balancer_present_until_ms: AtomicU64,
    /// When the ingress last had a session with a leader, on the same clock.
    pub(crate) leader_seen_ms: AtomicU64,
}

/// OPTIONS is accepted because haproxy uses it for checks by default.
pub(crate) fn is_health_check<B>(request: &Request<B>) -> bool {
    request.uri().path() == HEALTH_PATH
        && [Method::GET, Method::HEAD, Method::OPTIONS].contains(request.method())
}

impl Health {
    pub(crate) fn respond(&self, proxy: &Proxy) -> Response<ResponseBody> {
        let until_ms = now_ms(proxy.started) + LOAD_BALANCER_PRESENT_MS;
        self.load_balancer_present_until_ms
            .store(until_ms, Ordering::Relaxed);
        let (status, text) = if self.stopping.load(Ordering::Relaxed) {
            (StatusCode::SERVICE_UNAVAILABLE, "stopping\n")
        } else if proxy.router.current.load().epoch == 0 {
            // The epoch counts the route tables that this process has applied.
            (StatusCode::SERVICE_UNAVAILABLE, "no route table\n")
        } else if self.is_cut_off(proxy) {
            (StatusCode::SERVICE_UNAVAILABLE, "cut off\n")
        } else {
            (StatusCode::OK, "ready\n")
        };
        let mut response = text_response(status, "text/plain", text.to_owned());
        let headers = response.headers_mut();
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        response
    }

    /// The lack of a leader alone would turn a lost quorum into an outage. An unreachable service
    /// alone would let one app take every node out of the load balancer.
    fn is_cut_off(&self, proxy: &Proxy) -> bool {
        if now_ms(proxy.started) < self.leader_seen_ms.load(Ordering::Relaxed) + LEADERLESS_MS {
            return false;
        }
        let reach = proxy.dialer.reach();
        !reach.has_all_destinations() || !proxy.router.serves_all(|it| reach.has(it))
    }

    /// Fails all further checks. Returns whether a load balancer has checked recently. `now_ms`
    /// counts from `Proxy::started`.
    pub(crate) fn stop(&self, now_ms: u64) -> bool {
        self.stopping.store(true, Ordering::Relaxed);
        now_ms < self.load_balancer_present_until_ms.load(Ordering::Relaxed)
    }
}
