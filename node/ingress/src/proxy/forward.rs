//! Handles one request: applies limits, forwards it to an upstream, and builds the response.
//!
//! An `Exchange` is one request and its response on an upstream connection. Its guard counts the
//! request as in flight at that upstream. A tunnel relays bytes after a protocol upgrade.

use std::sync::Arc;

use http::header::{CONNECTION, EXPECT, UPGRADE};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, Version};
use http_body::Body as _;
use hyper::upgrade::OnUpgrade;

use super::Proxy;
use super::caching::Caching;
use super::compression;
use super::response_body::{ResponseBody, error_response};
use super::retry::policy::Failure;
use super::retry::{Attempts, ForwardError};
use super::tunnel::{self, Protocol};
use super::tunnel_lifetime::TunnelLifetime;
use super::upstream::request::UpstreamRequest;
use super::upstream_response::UpstreamResponse;
use super::webhook::is_webhook;
use crate::body::buffering::BufferError;
use crate::body::{Progress, RequestBody};
use crate::clock::now_ns;
use crate::lifecycle::{Phase, reached_owned};
use crate::limit;
use crate::limit::env_limits::Permit;
use crate::limit::rate_limit::RetryAfter;
use crate::observe::{ByteCounter, RequestRecord};
use crate::protocol::error_page::Reason;
use crate::protocol::forwarded_headers::{Client, ForwardedHeaders};
use crate::protocol::headers;
use crate::protocol::interim::InterimQueue;
use crate::protocol::target::{InvalidTarget, RequestTarget};
use crate::route::router::Destination;
use crate::route::rule::Rule;

impl Proxy {
    /// Returns the upstream's response, or an error page.
    pub(crate) async fn handle(
        self: &Arc<Self>,
        client: &Client,
        request: &mut Request<RequestBody>,
        interim: Option<&InterimQueue>,
        record: &mut RequestRecord,
    ) -> Response<ResponseBody> {
        if let Some(progress) = request.body().progress() {
            record.set_request_body(progress as Arc<dyn ByteCounter>);
        }
        let target = RequestTarget::parse(request, client.scheme);
        let result = match &target {
            // Boxed, so that it does not enlarge the future of every request.
            Ok(_) if is_webhook(request) => {
                Ok(Box::pin(self.webhooks.handle(request, client.address.ip())).await)
            }
            Ok(target) if self.is_dashboard(&target.host) => {
                let upgrade = take_upgrade(request, true).map(|(_, upgrade)| upgrade);
                let closing = reached_owned(self.lifecycle.watch(), Phase::Draining);
                Ok(Box::pin(
                    self.dashboard
                        .handle(client, request, target, upgrade, closing),
                )
                .await)
            }
            Ok(target) => {
                let rule = self
                    .router
                    .current
                    .load()
                    .rule(&target.host, target.path.path());
                let rule = rule.as_deref();
                let coding = rule
                    .filter(|it| it.message.compress)
                    .map(|_| compression::accepted(request));
                let result = match rule.and_then(|it| it.redirect(client.proto, target)) {
                    Some((status, location)) => Err(redirect(status, location)),
                    None => {
                        self.forward(client, request, (target, rule), interim, record)
                            .await
                    }
                };
                let mut response = result.unwrap_or_else(|page| page);
                if let Some(rule) = rule {
                    rule.set_headers(response.headers_mut(), client.proto == "https");
                }
                return match coding {
                    Some(coding) => compression::compress(self, response, coding),
                    None => response,
                };
            }
            Err(error) => Err(invalid_target_page(error, request)),
        };
        result.unwrap_or_else(|page| page)
    }

    /// No app can have this host, because fleet assigns the names in the cluster's domain.
    fn is_dashboard(&self, host: &str) -> bool {
        let domain = host.strip_prefix("dashboard.");
        domain.is_some() && domain == self.router.current.load().tls.cluster_domain()
    }

    async fn forward(
        self: &Arc<Self>,
        client: &Client,
        request: &mut Request<RequestBody>,
        (target, rule): (&RequestTarget, Option<&Rule>),
        interim: Option<&InterimQueue>,
        record: &mut RequestRecord,
    ) -> Result<Response<ResponseBody>, Response<ResponseBody>> {
        // Before a request can use up a limit or wake anything.
        if let Some(route) = self
            .router
            .current
            .load()
            .sign_in(&target.host, target.path.path())
            && let Some(refusal) = super::sign_in::check(route, client.proto, target, request)
        {
            return Err(refusal);
        }
        let permit = self.acquire_permit(client, target).map_err(|retry_after| {
            let reason = Reason::TooManyRequests(&target.host, retry_after.seconds());
            error_response(reason, request.headers())
        })?;
        let max_body = permit.as_ref().and_then(|permit| permit.max_body);
        if max_body.is_some_and(|max_body| !request.body().limit(max_body.get())) {
            let reason = Reason::TooLarge(&target.host);
            return Err(error_response(reason, request.headers()));
        }
        let version = request.version();
        let mut body = std::mem::take(request.body_mut());
        let progress = body.progress();
        let upgrade = take_upgrade(request, progress.is_none());
        let protocol = upgrade.as_ref().map(|(protocol, _)| protocol.clone());
        let stripped = rule.and_then(|it| {
            Some((
                it.stripped.as_ref()?,
                it.with_prefix(&target.path, "").parse().ok()?,
            ))
        });
        let mut outgoing = upstream_request(client, request, target, protocol, progress.clone());
        if let Some((prefix, path)) = &stripped {
            outgoing.path = path;
            outgoing
                .headers
                .insert("x-forwarded-prefix", HeaderValue::clone(prefix));
        }
        record.set_request_id(|| outgoing.request_id());
        let failure_page = |failure, headers: &HeaderMap| {
            error_page_for(failure, &target.host, progress.as_deref(), headers, version)
        };
        if progress.is_some() && self.should_buffer(client, target, &outgoing.headers, &body) {
            outgoing.headers.remove(EXPECT);
            let buffered = Box::pin(self.buffer(body)).await;
            body = buffered.map_err(|failure| failure_page(failure, &outgoing.headers))?;
        }
        let unanswered = |failure, headers: &HeaderMap| {
            let page = failure_page(failure, headers);
            if page.status().is_server_error()
                && failure != ForwardError::Maintenance
                && let Some(route) = self
                    .router
                    .current
                    .load()
                    .find(&target.host, target.path.path())
            {
                route.environment.count_unanswered(route.pool);
            }
            page
        };
        let attempts = Attempts {
            proxy: self,
            host: &target.host,
            path: target.path.path(),
            interim,
            client: client.address.ip(),
            entropy: rand::random(),
        };
        let caching = Caching {
            attempts: &attempts,
            client,
            target,
            request: &outgoing,
            compresses: rule.is_some_and(|it| it.message.compress),
        };
        if let Some(lookup) = caching.look_up() {
            let result = match caching.hit(&lookup, record) {
                Some(response) => Ok(response),
                None => Box::pin(caching.miss(lookup, permit, record)).await,
            };
            return result.map_err(|failure| unanswered(failure, &outgoing.headers));
        }
        let response = attempts.run(&outgoing, body, record).await;
        let mut response = response.map_err(|failure| unanswered(failure, &outgoing.headers))?;
        response.exchange.set_permit(permit);
        if response.head.status == StatusCode::SWITCHING_PROTOCOLS {
            let tunnel = self.start_tunnel(client, target, response, upgrade, record);
            let reason = Reason::BadGateway(&target.host);
            return tunnel.ok_or_else(|| error_response(reason, &outgoing.headers));
        }
        response.filter();
        caching.bypassed(&mut response);
        Ok(response.relay(client))
    }

    /// Returns whether the body must be buffered before an upstream is selected. A body is not
    /// buffered if it has already arrived, has an unknown or excessive length, is meant to be
    /// streamed, or belongs to a request that will be rejected anyway.
    fn should_buffer(
        &self,
        client: &Client,
        target: &RequestTarget,
        headers: &HeaderMap,
        body: &RequestBody,
    ) -> bool {
        if body.has_arrived() {
            return false;
        }
        let length = body.size_hint().exact();
        if length.is_none_or(|n| n > limit::MAX_BODY_ON_DISK) || headers::is_streaming_call(headers)
        {
            return false;
        }
        let table = self.router.current.load();
        table
            .find(&target.host, target.path.path())
            .is_some_and(|route| {
                let pool = &route.environment.routes.pools[route.pool];
                !pool.streams_requests && route.admits(client.address.ip())
            })
    }

    async fn buffer(&self, body: RequestBody) -> Result<RequestBody, ForwardError> {
        let body = self.buffers.fill(body, self.timeouts.body).await;
        let body = body.map_err(|error| match error {
            BufferError::TimedOut => ForwardError::Failed(Failure::ClientTimedOut),
            BufferError::Failed => ForwardError::Failed(Failure::Malformed),
        })?;
        if body.progress().is_some_and(|body| !body.is_done()) {
            self.observer.counters.unbuffered.increment();
        }
        Ok(body)
    }

    /// Counts a request against the limits of its environment.
    fn acquire_permit(
        &self,
        client: &Client,
        target: &RequestTarget,
    ) -> Result<Option<Permit>, RetryAfter> {
        let table = self.router.current.load();
        let now = || now_ns(self.started);
        table.acquire_permit(
            &self.per_ip,
            &target.host,
            target.path.path(),
            client.address.ip(),
            now,
        )
    }

    /// Starts a tunnel after a 101 response. Returns `None` if the client did not request an
    /// upgrade.
    fn start_tunnel(
        &self,
        client: &Client,
        target: &RequestTarget,
        response: UpstreamResponse,
        upgrade: Option<(HeaderValue, OnUpgrade)>,
        record: &mut RequestRecord,
    ) -> Option<Response<ResponseBody>> {
        let (_, client_upgrade) = upgrade?;
        let UpstreamResponse {
            mut head,
            mut exchange,
        } = response;
        exchange.mark_long_lived();
        let protocol = head.headers.get(UPGRADE).cloned();
        exchange
            .guard()
            .set_cookies(&mut head.headers, client.proto == "https");
        record.responded(head.status.as_u16());
        let tunnel_protocol = match protocol.as_ref().map(HeaderValue::as_bytes) {
            Some(name) if name.eq_ignore_ascii_case(b"websocket") => Protocol::WebSocket,
            _ => Protocol::Other,
        };
        let lifetime = TunnelLifetime {
            router: Arc::clone(&self.router),
            phase: self.lifecycle.watch(),
            closing_phase: Phase::ClosingTunnels,
            destination: Destination::Host(target.host.to_string(), target.path.path().to_owned()),
            upstream: exchange.guard().upstream.id,
            drain_timeout: exchange.guard().drain_timeout(),
        };
        let (expired, record) = (lifetime.expired(), record.take());
        self.tunnels.spawn(tunnel::run(
            client_upgrade,
            tunnel_protocol,
            *exchange,
            record,
            expired,
        ));
        headers::filter_for_client(&mut head.headers);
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

fn upstream_request<'a>(
    client: &'a Client,
    request: &mut Request<RequestBody>,
    target: &'a RequestTarget,
    upgrade: Option<HeaderValue>,
    progress: Option<Arc<Progress>>,
) -> UpstreamRequest<'a> {
    let mut headers = std::mem::take(request.headers_mut());
    let has_id = headers::filter_for_upstream(&mut headers);
    let id = (!has_id).then(rand::random);
    if let Some(protocol) = upgrade {
        headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
        headers.insert(UPGRADE, protocol);
    }
    UpstreamRequest {
        method: request.method().clone(),
        path: &target.path,
        headers,
        forwarded: ForwardedHeaders::new(client, &target.authority, id),
        progress,
    }
}

/// Returns the requested protocol and the client's end of the tunnel.
fn take_upgrade(
    request: &mut Request<RequestBody>,
    no_body: bool,
) -> Option<(HeaderValue, OnUpgrade)> {
    let client = request.extensions_mut().remove::<OnUpgrade>()?;
    if request.version() != Version::HTTP_11 || !no_body {
        return None;
    }
    headers::requested_upgrade(request.headers()).map(|protocol| (protocol, client))
}

fn invalid_target_page(
    error: &InvalidTarget,
    request: &Request<RequestBody>,
) -> Response<ResponseBody> {
    let message = error.to_string();
    let reason = match error {
        InvalidTarget::Method => Reason::Method,
        InvalidTarget::Headers => Reason::TooManyHeaders,
        _ => Reason::BadRequest(&message),
    };
    let mut page = error_response(reason, request.headers());
    if request.version() < Version::HTTP_2 {
        set_connection_close(&mut page);
    }
    page
}

/// Returns the error page for a request that got no response from an upstream.
fn error_page_for(
    failure: ForwardError,
    host: &str,
    body: Option<&Progress>,
    request_headers: &HeaderMap,
    version: Version,
) -> Response<ResponseBody> {
    let reason = match body {
        Some(body) if body.is_too_large() => Reason::TooLarge(host),
        Some(body) if body.has_failed() => Reason::BadRequest("its body is incomplete"),
        _ => failure.reason(host),
    };
    let mut page = error_response(reason, request_headers);
    if failure == ForwardError::Failed(Failure::ClientTimedOut) && version < Version::HTTP_2 {
        set_connection_close(&mut page);
    }
    page
}

pub(crate) fn set_connection_close<B>(response: &mut Response<B>) {
    response
        .headers_mut()
        .insert(CONNECTION, HeaderValue::from_static("close"));
}

fn redirect(status: StatusCode, location: HeaderValue) -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::page(String::new()));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(http::header::LOCATION, location);
    response
}
