//! Who is at the other end of a connection, and what becomes of his requests, whatever they were read by.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use http::header::UPGRADE;
use http::{Request, Response, StatusCode, Version};
use http_body::Body as _;

use super::tls::redirect::Transport;
use crate::body::RequestBody;
use crate::clock::now_ms;
use crate::observe::RequestRecord;
use crate::protocol::forwarded_headers::Client;
use crate::protocol::interim::InterimQueue;
use crate::protocol::x_forwarded_for::TrustedProxies;
use crate::proxy::forward::close;
use crate::proxy::response_body::TrackedBody;
use crate::proxy::{Proxy, health};

/// A client's connection, as its requests see it.
#[derive(Debug)]
pub(crate) struct ConnectionContext {
    pub(crate) proxy: Arc<Proxy>,
    pub(crate) trusted: Arc<TrustedProxies>,
    pub(crate) client: Client,
    /// The connection comes from a trusted proxy.
    pub(crate) from_proxy: bool,
    pub(crate) transport: Transport,
    /// The version of TLS, where there is any.
    pub(crate) tls: Option<&'static str>,
    pub(crate) activity: Arc<Activity>,
}

/// Whether a connection has requests, and since when it has none.
#[derive(Debug)]
pub(crate) struct Activity {
    requests: AtomicU64,
    idle_since_ms: AtomicU64,
    pub(crate) idle_timeout: Duration,
    /// Bytes that went to the client.
    written: Arc<AtomicU64>,
    /// No request is wanted after the present one.
    closing: AtomicBool,
    started: Instant,
}

/// One request, until the last of its response is handed over.
#[derive(Debug)]
pub(crate) struct ActiveRequest(Arc<Activity>);

/// The answer to a request, counted for as long as there is anything of it.
pub(crate) type TrackedResponse = Response<TrackedBody<ActiveRequest>>;

impl ConnectionContext {
    /// Answers a request, and takes of it what a frontend needs.
    pub(crate) async fn handle(
        &self,
        request: &mut Request<RequestBody>,
        interim: &InterimQueue,
    ) -> TrackedResponse {
        let active = ActiveRequest::new(&self.activity);
        let proxy = &self.proxy;
        let client = self.trusted.client(&self.client, request.headers());
        let is_health_check = health::is_health_check(request);
        let mut record = match is_health_check {
            true => RequestRecord::disabled(),
            false => proxy.observer.start_request(&client, self.tls, request),
        };
        // The scanner reads nothing as HTTP after a request that asks for an upgrade and has no body, so
        // neither may the engine, whatever becomes of it.
        let upgrades = request.headers().contains_key(UPGRADE) && request.body().is_end_stream();
        let version = request.version();
        // HTTP/1.0 has no interim responses, and nginx 1.22 takes one for the final response.
        let supports_interim =
            version == Version::HTTP_2 || (version == Version::HTTP_11 && !self.from_proxy);
        let interim = supports_interim.then_some(interim);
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
        if !keeps_connection && (upgrades || proxy.lifecycle.is_closing()) {
            close(&mut response);
        }
        let stats_for_host = |host: &str| {
            let table = proxy.router.current.load();
            table.lookup(host).map(|route| Arc::clone(route.stats()))
        };
        proxy
            .observer
            .record_response(&mut record, &response, stats_for_host);
        response.map(|body| TrackedBody::new(body, record, active))
    }
}

impl Activity {
    /// Of a connection that begins now; `written` counts what its client takes.
    pub(crate) fn new(
        written: &Arc<AtomicU64>,
        idle_timeout: Duration,
        started: Instant,
    ) -> Arc<Self> {
        Arc::new(Self {
            requests: AtomicU64::new(0),
            idle_since_ms: AtomicU64::new(now_ms(started)),
            idle_timeout,
            written: Arc::clone(written),
            closing: AtomicBool::new(false),
            started,
        })
    }

    /// How much longer it may idle; zero when the time is up.
    pub(crate) fn idle_time_left(&self) -> Duration {
        if self.requests.load(Ordering::Relaxed) > 0 {
            return self.idle_timeout;
        }
        let idle_since = self.idle_since_ms.load(Ordering::Relaxed);
        let idle = now_ms(self.started).saturating_sub(idle_since);
        self.idle_timeout
            .saturating_sub(Duration::from_millis(idle))
    }

    /// Something that changes while anything goes on; None while requests are under way.
    pub(crate) fn idle_progress(&self) -> Option<u64> {
        let idle = self.requests.load(Ordering::Relaxed) == 0;
        idle.then(|| self.written.load(Ordering::Relaxed))
    }

    /// The present request is the last.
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
        let now_ms = now_ms(self.0.started);
        self.0.idle_since_ms.store(now_ms, Ordering::Relaxed);
        self.0.requests.fetch_sub(1, Ordering::Relaxed);
    }
}
