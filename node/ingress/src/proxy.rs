//! Forwards requests to upstreams and relays their responses.

mod caching;
mod compression;
pub(crate) mod dashboard;
pub(crate) mod forward;
pub(crate) mod health;
pub(crate) mod response_body;
mod retry;
mod sign_in;
mod tunnel;
pub(crate) mod tunnel_lifetime;
pub(crate) mod upstream;
mod upstream_response;
pub(crate) mod webhook;

use std::sync::Arc;
use std::time::Instant;

use fleet_network::Dialer;
use tokio_util::task::TaskTracker;

use self::health::Health;
use self::upstream::ConnectionPool;
use self::webhook::WebhookRelay;
use crate::body::buffering::Buffers;
use crate::cache::charge::Charge;
use crate::cache::lease::Lease;
use crate::cache::memory::Memory;
use crate::cache::store::Store;
use crate::lifecycle::Lifecycle;
use crate::limit::Timeouts;
use crate::limit::per_ip::PerIpTable;
use crate::limit::quota::Quota;
use crate::observe::Observer;
use crate::route::router::Router;

/// The state that all requests share.
#[derive(Debug)]
pub(crate) struct Proxy {
    pub(crate) router: Arc<Router<ConnectionPool>>,
    pub(crate) lifecycle: Lifecycle,
    /// Answers the health checks of load balancers in front of the ingress.
    pub(crate) health: Health,
    pub(crate) observer: Arc<Observer>,
    /// The tasks of upgraded connections, such as WebSockets. They outlive their HTTP connections.
    pub(crate) tunnels: TaskTracker,
    pub(crate) timeouts: Timeouts,
    /// The quota for growing HTTP/2 receive windows.
    pub(crate) http2_window_quota: Quota,
    pub(crate) buffers: Buffers,
    pub(crate) cache_memory: Memory,
    pub(crate) cache_lease: Lease,
    pub(crate) dialer: Arc<Dialer>,
    /// Passes the webhooks of Git servers to a control node.
    pub(crate) webhooks: WebhookRelay,
    pub(crate) dashboard: dashboard::DashboardRelay,
    pub(crate) per_ip: Arc<PerIpTable>,
    /// The origin of the clock for rate limits and for the ejection (temporary exclusion) of
    /// failing upstreams.
    pub(crate) started: Instant,
}

impl Proxy {
    /// Takes memory of the cache for `store`.
    fn charge(&self, store: &Store, bytes: usize) -> Option<Charge> {
        self.cache_memory
            .take(store, bytes, &self.router.current.load().caches)
    }
}
