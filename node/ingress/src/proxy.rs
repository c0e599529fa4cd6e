//! One request: route it, send it to a frontend, bring back what it answers.

use std::sync::Arc;
use std::time::{Duration, Instant};

use http::header::{CONNECTION, CONTENT_LENGTH, EXPECT, SET_COOKIE, UPGRADE};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, Version};
use http_body::Body as _;
use hyper::upgrade::OnUpgrade;
use tokio_util::task::TaskTracker;

use super::attempts::{Answer, Attempts, NoAnswer};
use super::body::{Progress, RequestBody, ResponseBody};
use super::buffering::{Buffers, Incomplete};
use super::clock;
use super::counted::Addresses;
use super::forwarded::{Client, Forwarded};
use super::gate::{self, Pass};
use super::handoff::Handoff;
use super::headers;
use super::health::Health;
use super::interim::Interim;
use super::lifecycle::Lifecycle;
use super::limits::{self, Times};
use super::observe::{Account, Meter, Observer};
use super::outgoing::Outgoing;
use super::pace::Early;
use super::pages::{self, Reason};
use super::quota::Quota;
use super::retry::Failure;
use super::routes::Routes;
use super::target::{Refusal, Target};
use super::term::Term;
use super::tunnel::{self, Protocol};
use super::upstream::{Exchange, Pool};
use super::webhook::{Relay, is_webhook};

/// What every connection's requests share.
#[derive(Debug)]
pub(super) struct Proxy {
    pub(super) routes: Arc<Routes<Pool>>,
    pub(super) lifecycle: Arc<Lifecycle>,
    pub(super) health: Health,
    pub(super) observer: Arc<Observer>,
    /// Tunnels, which outlive the connections they came from.
    pub(super) tasks: TaskTracker,
    pub(super) times: Times,
    /// What HTTP/2 receive windows can grow by.
    pub(super) windows: Quota,
    pub(super) buffers: Buffers,
    pub(super) handoff: Handoff,
    pub(super) webhooks: Relay,
    /// What is counted of each client address.
    pub(super) addresses: Arc<Addresses>,
    /// Zero of the clock that ejection counts in.
    pub(super) started: Instant,
}

/// Milliseconds by the ingress's own clock.
pub(super) fn now_ms(started: Instant) -> u64 {
    millis(clock::now().duration_since(started))
}

pub(super) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Nanoseconds by the same clock.
pub(super) fn now_ns(started: Instant) -> u64 {
    let elapsed = clock::now().duration_since(started);
    u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX)
}

impl Proxy {
    /// Answers a request. There is always an answer, if only a page of ours.
    pub(super) async fn answer(
        &self,
        client: &Client,
        request: &mut Request<RequestBody>,
        interim: Option<&Interim>,
        account: &mut Account,
    ) -> Response<ResponseBody> {
        if let Some(progress) = request.body().progress() {
            account.has_body(progress as Arc<dyn Meter>);
        }
        let target = Target::of(request, client.scheme);
        let result = match &target {
            // Boxed, so that it does not enlarge the future of every request.
            Ok(_) if is_webhook(request) => Ok(Box::pin(self.webhooks.answer(request)).await),
            Ok(target) => {
                self.forward(client, request, target, interim, account)
                    .await
            }
            Err(refusal) => Err(refused(refusal, request)),
        };
        result.unwrap_or_else(|page| page)
    }

    async fn forward(
        &self,
        client: &Client,
        request: &mut Request<RequestBody>,
        target: &Target,
        interim: Option<&Interim>,
        account: &mut Account,
    ) -> Result<Response<ResponseBody>, Response<ResponseBody>> {
        let pass = self.pass(client, target).map_err(|early| {
            let reason = Reason::TooMany(&target.host, early.seconds());
            page(reason, request.headers())
        })?;
        let largest = pass.as_ref().and_then(|pass| pass.body);
        if largest.is_some_and(|largest| !request.body().limit(largest.get())) {
            return Err(page(Reason::TooLarge(&target.host), request.headers()));
        }
        let version = request.version();
        let mut body = std::mem::take(request.body_mut());
        let progress = body.progress();
        let upgrade = upgrade(request, progress.is_none());
        let asked = upgrade.as_ref().map(|(protocol, _)| protocol.clone());
        let mut outgoing = outgoing(client, request, target, asked, progress.clone());
        account.goes_with(&outgoing);
        let failed = |failure, headers: &HeaderMap| {
            no_answer(failure, &target.host, progress.as_deref(), headers, version)
        };
        if progress.is_some() && self.is_buffered(client, target, &outgoing.headers, &body) {
            outgoing.headers.remove(EXPECT);
            let buffered = Box::pin(self.buffer(body)).await;
            body = buffered.map_err(|failure| failed(failure, &outgoing.headers))?;
        }
        let attempts = Attempts {
            routes: &self.routes,
            handoff: &self.handoff,
            host: &target.host,
            interim,
            body_time: self.times.body,
            client: client.address.ip(),
            started: self.started,
        };
        let answer = attempts.run(&outgoing, body, account).await;
        let mut answer = answer.map_err(|failure| failed(failure, &outgoing.headers))?;
        answer.exchange.counted(pass);
        if answer.head.status == StatusCode::SWITCHING_PROTOCOLS {
            return self
                .switch(client, target, answer, upgrade, account)
                .ok_or_else(|| page(Reason::BadGateway(&target.host), &outgoing.headers));
        }
        let Answer {
            mut head,
            mut exchange,
        } = answer;
        if headers::is_event_stream(&head.headers) {
            exchange.begins_to_last();
        }
        headers::to_client(&mut head.headers);
        if head.status == StatusCode::NO_CONTENT {
            // It may not speak of a length (RFC 9110, 8.6), and who believes one waits for it.
            head.headers.remove(CONTENT_LENGTH);
        }
        set_cookie(&mut head.headers, client, &exchange);
        head.version = Version::default();
        Ok(Response::from_parts(head, ResponseBody::streamed(exchange)))
    }

    /// Whether a body is read before an upstream is chosen. It is not if the request will be refused anyway.
    fn is_buffered(
        &self,
        client: &Client,
        target: &Target,
        headers: &HeaderMap,
        body: &RequestBody,
    ) -> bool {
        if body.has_arrived() {
            return false;
        }
        let length = body.size_hint().exact();
        if length.is_none_or(|n| n > limits::BODY_ON_DISK) || headers::is_streaming_call(headers) {
            return false;
        }
        let table = self.routes.current.load();
        table.lookup(&target.host).is_some_and(|route| {
            let spec = &route.environment.spec;
            !spec.pools[route.pool].streams_requests
                && !spec.maintenance
                && route.environment.admits(route.pool, client.address.ip())
        })
    }

    async fn buffer(&self, body: RequestBody) -> Result<RequestBody, NoAnswer> {
        let body = self.buffers.fill(body, self.times.body).await;
        let body = body.map_err(|incomplete| match incomplete {
            Incomplete::TimedOut => NoAnswer::Failed(Failure::ClientTimedOut),
            Incomplete::Failed => NoAnswer::Failed(Failure::Malformed),
        })?;
        if body.progress().is_some_and(|body| !body.is_done()) {
            self.observer.figures.unbuffered.one();
        }
        Ok(body)
    }

    /// Counts a request in within the limits of its environment.
    fn pass(&self, client: &Client, target: &Target) -> Result<Option<Pass>, Early> {
        let table = self.routes.current.load();
        let who = (target.host.as_str(), client.address.ip());
        gate::enter(&table, &self.addresses, who, || now_ns(self.started))
    }

    /// Joins both ends once both have switched. None when the frontend switched unasked.
    fn switch(
        &self,
        asked_by: &Client,
        target: &Target,
        answer: Answer,
        upgrade: Option<(HeaderValue, OnUpgrade)>,
        account: &mut Account,
    ) -> Option<Response<ResponseBody>> {
        let (_, client) = upgrade?;
        let Answer {
            mut head,
            mut exchange,
        } = answer;
        exchange.begins_to_last();
        let protocol = head.headers.get(UPGRADE).cloned();
        set_cookie(&mut head.headers, asked_by, &exchange);
        account.answered(head.status.as_u16());
        let spoken = match protocol.as_ref().map(HeaderValue::as_bytes) {
            Some(name) if name.eq_ignore_ascii_case(b"websocket") => Protocol::WebSocket,
            _ => Protocol::Other,
        };
        let term = Term {
            routes: Arc::clone(&self.routes),
            phase: self.lifecycle.watch(),
            host: target.host.to_string(),
            frontend: exchange.pin().slot.id,
            drain: exchange.pin().drain(),
        };
        let (over, account) = (term.over(), account.take());
        self.tasks
            .spawn(tunnel::join(client, spoken, *exchange, account, over));
        headers::to_client(&mut head.headers);
        head.headers
            .insert(CONNECTION, HeaderValue::from_static("upgrade"));
        if let Some(protocol) = protocol {
            head.headers.insert(UPGRADE, protocol);
        }
        head.version = Version::default();
        head.extensions.clear();
        Some(Response::from_parts(
            head,
            ResponseBody::page(String::new()),
        ))
    }
}

/// The request as a frontend gets it.
fn outgoing<'a>(
    client: &'a Client,
    request: &mut Request<RequestBody>,
    target: &'a Target,
    upgrade: Option<HeaderValue>,
    progress: Option<Arc<Progress>>,
) -> Outgoing<'a> {
    let mut headers = std::mem::take(request.headers_mut());
    let identified = headers::to_frontend(&mut headers);
    let id = (!identified).then(rand::random);
    if let Some(protocol) = upgrade {
        headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
        headers.insert(UPGRADE, protocol);
    }
    Outgoing {
        method: request.method().clone(),
        path: &target.path,
        headers,
        forwarded: Forwarded::new(client, &target.authority, id),
        progress,
    }
}

/// Where clients keep their frontend, tells one that has none yet.
fn set_cookie(headers: &mut HeaderMap, client: &Client, exchange: &Exchange) {
    if let Some(cookie) = exchange.pin().cookie(client.proto == "https") {
        headers.append(SET_COOKIE, cookie);
    }
}

/// What the client wants to switch to, with its end of the tunnel.
fn upgrade(request: &mut Request<RequestBody>, no_body: bool) -> Option<(HeaderValue, OnUpgrade)> {
    let client = request.extensions_mut().remove::<OnUpgrade>()?;
    if request.version() != Version::HTTP_11 || !no_body {
        return None;
    }
    headers::wanted_upgrade(request.headers()).map(|protocol| (protocol, client))
}

fn refused(refusal: &Refusal, request: &Request<RequestBody>) -> Response<ResponseBody> {
    let sentence = refusal.to_string();
    let reason = match refusal {
        Refusal::Method => Reason::Method,
        Refusal::Headers => Reason::TooManyHeaders,
        _ => Reason::BadRequest(&sentence),
    };
    let mut page = page(reason, request.headers());
    if request.version() < Version::HTTP_2 {
        close(&mut page);
    }
    page
}

/// The page for a request that no upstream answered.
fn no_answer(
    failure: NoAnswer,
    host: &str,
    body: Option<&Progress>,
    asked: &HeaderMap,
    version: Version,
) -> Response<ResponseBody> {
    let reason = match body {
        Some(body) if body.is_too_large() => Reason::TooLarge(host),
        Some(body) if body.has_failed() => Reason::BadRequest("its body is not whole"),
        _ => failure.reason(host),
    };
    let mut page = page(reason, asked);
    if failure == NoAnswer::Failed(Failure::ClientTimedOut) && version < Version::HTTP_2 {
        close(&mut page);
    }
    page
}

fn page(reason: Reason<'_>, asked: &HeaderMap) -> Response<ResponseBody> {
    pages::page(reason, asked).map(ResponseBody::page)
}

/// Says that the connection ends with this.
pub(super) fn close<B>(response: &mut Response<B>) {
    response
        .headers_mut()
        .insert(CONNECTION, HeaderValue::from_static("close"));
}
