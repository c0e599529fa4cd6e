//! The state of a client connection, and the request handling that all HTTP versions share.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use http::header::UPGRADE;
use http::{Request, Response, StatusCode, Version};
use http_body::Body as _;

use super::tls::redirect::Transport;
use crate::body::RequestBody;
use crate::clock;
use crate::net::idle::IdleTimer;
use crate::observe::RequestRecord;
use crate::protocol::forwarded_headers::Client;
use crate::protocol::interim::InterimQueue;
use crate::protocol::x_forwarded_for::TrustedProxies;
use crate::proxy::forward::set_connection_close;
use crate::proxy::response_body::TrackedBody;
use crate::proxy::{Proxy, health};

/// What a request needs to know about its connection.
#[derive(Debug)]
pub(crate) struct ConnectionContext {
    pub(crate) proxy: Arc<Proxy>,
    pub(crate) trusted_proxies: Arc<TrustedProxies>,
    pub(crate) client: Client,
    /// The connection comes from a trusted proxy.
    pub(crate) from_proxy: bool,
    pub(crate) transport: Transport,
    /// The TLS version, or `None` for plain HTTP.
    pub(crate) tls: Option<&'static str>,
    pub(crate) activity: Arc<Activity>,
}

/// Tracks the requests of a connection for the idle timeout.
#[derive(Debug)]
pub(crate) struct Activity {
    /// The number of active requests.
    requests: AtomicU64,
    /// Reset when a request ends.
    idle: IdleTimer,
    pub(crate) idle_timeout: Duration,
    /// Bytes written to the client.
    written: Arc<AtomicU64>,
    /// The connection closes after the current request.
    closing: AtomicBool,
}

/// Counts a request as active until its response has been written.
#[derive(Debug)]
pub(crate) struct ActiveRequest(Arc<Activity>);

/// A response whose body keeps the request counted.
pub(crate) type TrackedResponse = Response<TrackedBody<ActiveRequest>>;

impl ConnectionContext {
    /// Handles a request. Its headers and body are moved out of `request`.
    pub(crate) async fn handle(
        &self,
        request: &mut Request<RequestBody>,
        interim: &InterimQueue,
    ) -> TrackedResponse {
        let active = ActiveRequest::new(&self.activity);
        let proxy = &self.proxy;
        let client = self.trusted_proxies.client(&self.client, request.headers());
        let is_health_check = health::is_health_check(request);
        let mut record = match is_health_check {
            true => RequestRecord::disabled(),
            false => proxy.observer.start_request(&client, self.tls, request),
        };
        // The check against request smuggling stops after an upgrade request without a body,
        // because the following bytes may not be HTTP. The connection must therefore close unless
        // the upgrade succeeds.
        let is_upgrade = request.headers().contains_key(UPGRADE) && request.body().is_end_stream();
        let version = request.version();
        // HTTP/1.0 has no interim responses. Proxies get none over HTTP/1.1 either, because nginx
        // 1.22 mistakes one for the final response.
        let supports_interim =
            version == Version::HTTP_2 || (version == Version::HTTP_11 && !self.from_proxy);
        let interim = supports_interim.then_some(interim);
        // The ingress itself answers health checks, ACME challenges and requests that it redirects
        // or that are misdirected.
        let page = match is_health_check {
            true => Some(proxy.health.respond(proxy)),
            false => self.transport.intercept(&proxy.router, &client, request),
        };
        let mut response = match page {
            Some(page) => page,
            None => proxy.handle(&client, request, interim, &mut record).await,
        };
        let keeps_connection =
            response.status() == StatusCode::SWITCHING_PROTOCOLS || version >= Version::HTTP_2;
        if !keeps_connection && (is_upgrade || proxy.lifecycle.is_closing()) {
            set_connection_close(&mut response);
        }
        let stats_for_host = |host: &str| {
            let table = proxy.router.current.load();
            table
                .find(host, request.uri().path())
                .map(|route| Arc::clone(route.stats()))
        };
        proxy
            .observer
            .record_response(&mut record, &response, stats_for_host);
        response.map(|body| TrackedBody::new(body, record, active))
    }
}

impl Activity {
    pub(crate) fn new(written: &Arc<AtomicU64>, idle_timeout: Duration) -> Arc<Self> {
        Arc::new(Self {
            requests: AtomicU64::new(0),
            idle: IdleTimer::new(),
            idle_timeout,
            written: Arc::clone(written),
            closing: AtomicBool::new(false),
        })
    }

    /// Returns the time until the idle timeout, or zero if it has expired.
    pub(crate) fn idle_time_left(&self) -> Duration {
        if self.requests.load(Ordering::Relaxed) > 0 {
            return self.idle_timeout;
        }
        let idle = clock::now().duration_since(self.idle.last_activity());
        self.idle_timeout.saturating_sub(idle)
    }

    /// Returns the number of bytes written so far, or `None` while a request is active.
    pub(crate) fn bytes_written_if_idle(&self) -> Option<u64> {
        let idle = self.requests.load(Ordering::Relaxed) == 0;
        idle.then(|| self.written.load(Ordering::Relaxed))
    }

    /// Makes the current request the last one.
    pub(crate) fn close(&self) {
        self.closing.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.closing.load(Ordering::Relaxed)
    }
}

impl ActiveRequest {
    fn new(activity: &Arc<Activity>) -> Self {
        activity.requests.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(activity))
    }
}

impl Drop for ActiveRequest {
    fn drop(&mut self) {
        self.0.idle.reset();
        self.0.requests.fetch_sub(1, Ordering::Relaxed);
    }
}
