//! Who is at the other end of a connection, and what becomes of his requests, whatever they were read by.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use http::header::UPGRADE;
use http::{Request, Response, StatusCode, Version};
use http_body::Body as _;

use super::body::{Held, RequestBody};
use super::forwarded::Client;
use super::health;
use super::interim::Interim;
use super::observe::Account;
use super::proxy::{Proxy, close, now_ms};
use super::tls::door::Door;
use super::trusted::Trusted;

/// A client's connection, as its requests see it.
#[derive(Debug)]
pub(super) struct Caller {
    pub(super) proxy: Arc<Proxy>,
    pub(super) trusted: Arc<Trusted>,
    pub(super) client: Client,
    /// The connection comes from a trusted proxy.
    pub(super) from_proxy: bool,
    pub(super) door: Door,
    /// The version of TLS, where there is any.
    pub(super) tls: Option<&'static str>,
    pub(super) activity: Arc<Activity>,
}

/// Whether a connection has requests, and since when it has none.
#[derive(Debug)]
pub(super) struct Activity {
    requests: AtomicU64,
    idle_since_ms: AtomicU64,
    pub(super) idle_timeout: Duration,
    /// Bytes that went to the client.
    written: Arc<AtomicU64>,
    /// No request is wanted after the present one.
    closing: AtomicBool,
    started: Instant,
}

/// One request, until the last of its response is handed over.
#[derive(Debug)]
pub(super) struct Counted(Arc<Activity>);

/// The answer to a request, counted for as long as there is anything of it.
pub(super) type Answered = Response<Held<Counted>>;

impl Caller {
    /// Answers a request, and takes of it what a frontend needs.
    pub(super) async fn answer(
        &self,
        request: &mut Request<RequestBody>,
        interim: &Interim,
    ) -> Answered {
        let counted = Counted::new(&self.activity);
        let proxy = &self.proxy;
        let client = self.trusted.client(&self.client, request.headers());
        let is_check = health::is_check(request);
        let mut account = match is_check {
            true => Account::none(),
            false => proxy.observer.open(&client, self.tls, request),
        };
        // The scanner reads nothing as HTTP after a request that asks for an upgrade and has no body, so
        // neither may the engine, whatever becomes of it.
        let upgrades = request.headers().contains_key(UPGRADE) && request.body().is_end_stream();
        let version = request.version();
        // HTTP/1.0 has no interim responses, and nginx 1.22 takes one for the final response.
        let wanted =
            version == Version::HTTP_2 || (version == Version::HTTP_11 && !self.from_proxy);
        let interim = wanted.then_some(interim);
        let page = match is_check {
            true => Some(proxy.health.answer(proxy)),
            false => self.door.answer(&proxy.routes, &client, request),
        };
        let mut answer = match page {
            Some(page) => page,
            None => proxy.answer(&client, request, interim, &mut account).await,
        };
        let goes_on =
            answer.status() == StatusCode::SWITCHING_PROTOCOLS || version >= Version::HTTP_2;
        if !goes_on && (upgrades || proxy.lifecycle.is_closing()) {
            close(&mut answer);
        }
        let table = || proxy.routes.current.load_full();
        proxy.observer.answered(&mut account, &answer, table);
        answer.map(|body| Held::new(body, account, counted))
    }
}

impl Activity {
    /// Of a connection that begins now; `written` counts what its client takes.
    pub(super) fn new(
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
    pub(super) fn left(&self) -> Duration {
        if self.requests.load(Ordering::Relaxed) > 0 {
            return self.idle_timeout;
        }
        let idle_since = self.idle_since_ms.load(Ordering::Relaxed);
        let idle = now_ms(self.started).saturating_sub(idle_since);
        self.idle_timeout
            .saturating_sub(Duration::from_millis(idle))
    }

    /// Something that changes while anything goes on; None while requests are under way.
    pub(super) fn stillness(&self) -> Option<u64> {
        let still = self.requests.load(Ordering::Relaxed) == 0;
        still.then(|| self.written.load(Ordering::Relaxed))
    }

    /// The present request is the last.
    pub(super) fn close(&self) {
        self.closing.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_closing(&self) -> bool {
        self.closing.load(Ordering::Relaxed)
    }
}

impl Counted {
    fn new(activity: &Arc<Activity>) -> Self {
        activity.requests.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(activity))
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        let now_ms = now_ms(self.0.started);
        self.0.idle_since_ms.store(now_ms, Ordering::Relaxed);
        self.0.requests.fetch_sub(1, Ordering::Relaxed);
    }
}
