//! The attempts at a request: choose, connect, send; again elsewhere when that may help.

pub(crate) mod policy;
mod response_timeout;

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use http::response::Parts;
use tokio::sync::watch;

use self::policy::{Failure, RetryFacts};
use self::response_timeout::ResponseTimeout;
use super::upstream::error::{SendError, UpstreamError};
use super::upstream::handoff::Handoff;
use super::upstream::request::UpstreamRequest;
use super::upstream::{Connection, ConnectionPool, ConnectionRequirements, Exchange, RequestGuard};
use crate::body::{Progress, RequestBody};
use crate::clock::{self, millis, now_ms};
use crate::limit::retry_budget::RetryBudget;
use crate::observe::RequestRecord;
use crate::protocol::error_page::Reason;
use crate::protocol::headers::is_grpc;
use crate::protocol::interim::InterimQueue;
use crate::route::environment::Environment;
use crate::route::load::Outcome;
use crate::route::request_guard::{RouteRequest, Selection};
use crate::route::router::Router;
use crate::route::upstream::UpstreamId;

/// The head of a response, and what keeps the frontend busy until its end.
#[derive(Debug)]
pub(crate) struct UpstreamResponse {
    pub(crate) head: Parts,
    /// Boxed: it goes through many hands.
    pub(crate) exchange: Box<Exchange>,
}

/// Why no frontend answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ForwardError {
    UnknownHost,
    NoTable,
    Forbidden,
    Maintenance,
    NoHealthyUpstream,
    Failed(Failure),
}

/// What all attempts at one request share.
#[derive(Debug)]
pub(crate) struct Attempts<'a> {
    pub(crate) router: &'a Router<ConnectionPool>,
    pub(crate) handoff: &'a Handoff,
    pub(crate) host: &'a str,
    /// `None` if the client gets no interim responses.
    pub(crate) interim: Option<&'a InterimQueue>,
    /// Between two pieces of its body.
    pub(crate) body_timeout: Duration,
    /// Who asks.
    pub(crate) client: IpAddr,
    pub(crate) started: Instant,
}

/// What is remembered from attempt to attempt.
#[derive(Debug, Default)]
struct RetryState {
    tried: Vec<UpstreamId>,
    /// Repeats since the last table for which the request was held.
    retries: u32,
    /// Failed attempts that a frontend may have noticed.
    sent: u32,
    /// The last attempt failed, and the next one has not been granted yet.
    retry_pending: bool,
    /// A connection that had rested failed, so rested ones are not trusted any more.
    fresh_only: bool,
    /// The frontend whose connection broke during the request, which the request may have crashed.
    broken: Option<BrokenConnection>,
    deposited: bool,
    failure: Option<Failure>,
    /// From the first time that the request was held.
    hold_deadline: Option<tokio::time::Instant>,
    table_wait: Option<TableWait>,
}

#[derive(Clone, Copy, Debug)]
struct BrokenConnection {
    upstream: UpstreamId,
    /// The connection had been idle, so the frontend may just have closed it.
    reused: bool,
}

/// Waiting for routes that can serve the request.
#[derive(Debug)]
struct TableWait {
    /// None during an attempt: who listens for tables is counted as a request that waits for one.
    changes: Option<watch::Receiver<u64>>,
    /// Those that could not.
    revision: Option<Arc<Environment<ConnectionPool>>>,
}

/// One attempt's end.
enum Attempt {
    Responded(UpstreamResponse),
    /// Nothing was sent, for the connection had ended while it rested. Another one may do.
    NotSent(RequestBody),
    Failed(FailedAttempt),
}

/// An attempt without an answer.
struct FailedAttempt {
    failure: Failure,
    /// The request's body, unless some of it is gone.
    body: Option<RequestBody>,
    /// The connection had rested: its end is no news of the frontend, which may be tried again.
    stale: bool,
}

impl Attempts<'_> {
    /// Tries until a frontend answers or nothing more may be tried.
    pub(crate) async fn run(
        &self,
        outgoing: &UpstreamRequest<'_>,
        mut body: RequestBody,
        record: &mut RequestRecord,
    ) -> Result<UpstreamResponse, ForwardError> {
        let mut state = RetryState::default();
        let is_safe = |failure| {
            policy::is_safe(RetryFacts {
                failure,
                idempotent: outgoing.method.is_idempotent(),
                has_body: outgoing.progress.is_some(),
            })
        };
        let retryable = is_safe(Failure::Unreachable);
        loop {
            let (guard, started_at) = self.choose(&mut state, outgoing).await?;
            record.upstream_chosen(guard.upstream.id, &guard.upstream.stats, || guard.service());
            let id = guard.upstream.id;
            if !std::mem::replace(&mut state.deposited, true) {
                guard.environment.retry_budget.deposit();
            }
            let requirements = ConnectionRequirements {
                fresh: state.fresh_only,
                retryable,
                now: started_at,
            };
            let failed = match self
                .attempt((guard, started_at), outgoing, body, requirements)
                .await
            {
                Attempt::Responded(response) => return Ok(response),
                Attempt::NotSent(unsent) => {
                    body = unsent;
                    continue;
                }
                Attempt::Failed(failed) => failed,
            };
            let failure = failed.failure;
            let broken_again = failure == Failure::ClosedEarly && state.broken.is_some();
            state.record_failure(id, &failed);
            record.attempt_failed(failure != Failure::NotConnected);
            // Of a request without one, nothing can be gone.
            let resend_body = failed.body.or(retryable.then_some(RequestBody::Absent));
            body = match resend_body {
                Some(body) if is_safe(failure) && !broken_again => body,
                _ => return Err(ForwardError::Failed(failure)),
            };
        }
    }

    /// Chooses a frontend, and says when; waits a moment for a table when nobody can be chosen.
    async fn choose(
        &self,
        state: &mut RetryState,
        outgoing: &UpstreamRequest<'_>,
    ) -> Result<(RequestGuard, Instant), ForwardError> {
        loop {
            let now = clock::now();
            let now_ms = millis(now.duration_since(self.started));
            let selection = self.router.acquire(&RouteRequest {
                host: self.host,
                client: self.client,
                headers: &outgoing.headers,
                tried: &state.tried,
                entropy: rand::random(),
                now_ms,
            });
            let hold = match selection {
                Selection::Upstream(guard) if state.must_skip(&guard, now_ms) => {
                    state.tried.push(guard.upstream.id);
                    continue;
                }
                Selection::Upstream(guard)
                    if state.allows_attempt(&guard.environment.retry_budget) =>
                {
                    if let Some(table_wait) = &mut state.table_wait {
                        table_wait.changes = None;
                    }
                    return Ok((guard, now));
                }
                // No more repeats; but nobody got the request, so it can wait for a new table.
                Selection::Upstream(guard) if state.failure == Some(Failure::NotConnected) => {
                    guard.environment.hold_timeout()
                }
                Selection::Upstream(_) => Duration::ZERO,
                Selection::Forbidden => return Err(ForwardError::Forbidden),
                Selection::Maintenance => return Err(ForwardError::Maintenance),
                Selection::UnknownHost if self.router.has_table() => {
                    return Err(ForwardError::UnknownHost);
                }
                Selection::UnknownHost => return Err(ForwardError::NoTable),
                Selection::NoUpstream { hold } => hold,
            };
            if hold.is_zero() || !Box::pin(state.wait(self, hold)).await {
                let failed = state.failure.map(ForwardError::Failed);
                return Err(failed.unwrap_or(ForwardError::NoHealthyUpstream));
            }
        }
    }

    async fn attempt(
        &self,
        (guard, started_at): (RequestGuard, Instant),
        outgoing: &UpstreamRequest<'_>,
        body: RequestBody,
        requirements: ConnectionRequirements,
    ) -> Attempt {
        let mut connection =
            match Connection::get(&guard.upstream, requirements, self.handoff).await {
                Ok(connection) => connection,
                Err(error) => {
                    tracing::debug!(frontend = guard.upstream.id, %error, "no connection");
                    if !error.is_local() {
                        guard
                            .upstream
                            .attempt_ended(Outcome::Failed, now_ms(self.started));
                    }
                    return Attempt::Failed(FailedAttempt::not_sent(body));
                }
            };
        guard.upstream.attempt_started();
        connection.start_request(outgoing, body);
        let head = guard.response_timeout();
        let timeout = ResponseTimeout {
            head,
            // Calls of gRPC may be silent on both sides from the first moment.
            body: match outgoing.progress.is_some() && is_grpc(&outgoing.headers) {
                true => self.body_timeout.max(head),
                false => self.body_timeout,
            },
            retryable: requirements.retryable,
        };
        let progress = outgoing.progress.as_deref();
        let sent = timeout
            .wait(&mut connection, progress, self.interim, started_at)
            .await;
        let ended = clock::now();
        let now = millis(ended.duration_since(self.started));
        let error = match sent {
            Ok(head) => {
                let (status, latency) = (head.status.as_u16(), ended.duration_since(started_at));
                guard
                    .upstream
                    .attempt_ended(Outcome::Responded { status, latency }, now);
                let exchange = Box::new(Exchange::new(connection, guard));
                return Attempt::Responded(UpstreamResponse { head, exchange });
            }
            Err(error) => error,
        };
        let (failed, upstream_at_fault) = match error {
            SendError::NotSent(body) if connection.reused => return Attempt::NotSent(body),
            SendError::NotSent(body) => (FailedAttempt::not_sent(body), true),
            // One refusal is normal when a connection is full or closes, and the same frontend may be tried again.
            SendError::Refused(body) => {
                let (stale, failed) = (!requirements.fresh, FailedAttempt::not_sent(body));
                (FailedAttempt { stale, ..failed }, !stale)
            }
            SendError::Failed(error) => {
                tracing::debug!(frontend = guard.upstream.id, %error, "no response");
                FailedAttempt::from_error(&error, connection.was_idle(), progress)
            }
            SendError::TimedOut => (FailedAttempt::not_retryable(Failure::TimedOut), true),
            SendError::ClientTimedOut => {
                (FailedAttempt::not_retryable(Failure::ClientTimedOut), false)
            }
        };
        if upstream_at_fault {
            guard.upstream.attempt_ended(Outcome::Failed, now);
        }
        Attempt::Failed(failed)
    }
}

/// What an error means for the question of repeating, and whether it is the client's.
fn classify(error: &UpstreamError) -> (Failure, bool) {
    let timed_out = |error: &io::Error| error.kind() == io::ErrorKind::TimedOut;
    match error {
        UpstreamError::Client(_) => (Failure::Malformed, true),
        UpstreamError::Malformed(_) => (Failure::Malformed, false),
        // The kernel gave the connection up because nothing was acknowledged any more.
        UpstreamError::Io(error) if timed_out(error) => (Failure::Unreachable, false),
        UpstreamError::Io(_) | UpstreamError::Ended => (Failure::ClosedEarly, false),
        UpstreamError::Http2(error) if error.is_user() => (Failure::Malformed, true),
        UpstreamError::Http2(error) if error.is_parse() => (Failure::Malformed, false),
        UpstreamError::Http2(error) => {
            let cause = std::error::Error::source(error);
            let cause = cause.and_then(|cause| cause.downcast_ref::<io::Error>());
            match cause.is_some_and(timed_out) {
                true => (Failure::Unreachable, false),
                false => (Failure::ClosedEarly, false),
            }
        }
    }
}

impl FailedAttempt {
    fn not_sent(body: RequestBody) -> Self {
        Self {
            failure: Failure::NotConnected,
            body: Some(body),
            stale: false,
        }
    }

    /// Also returns whether the failure counts against the frontend.
    fn from_error(
        error: &UpstreamError,
        reused: bool,
        progress: Option<&Progress>,
    ) -> (Self, bool) {
        let (failure, mut by_client) = classify(error);
        // The engine of HTTP/2 does not say whose fault it is.
        by_client |= progress.is_some_and(|body| body.has_failed() || body.is_too_large());
        let maybe_stale = [Failure::ClosedEarly, Failure::Malformed].contains(&failure);
        let stale = reused && maybe_stale && !by_client;
        let failed = Self {
            // What could not be read there may be left over from the exchange before.
            failure: if stale { Failure::ClosedEarly } else { failure },
            body: None,
            stale,
        };
        (failed, !stale && !by_client)
    }

    /// Some of the request is gone, and repeating it is out of the question.
    fn not_retryable(failure: Failure) -> Self {
        Self {
            failure,
            body: None,
            stale: false,
        }
    }
}

impl RetryState {
    fn record_failure(&mut self, id: UpstreamId, failed: &FailedAttempt) {
        self.retry_pending = true;
        self.sent += u32::from(failed.failure != Failure::NotConnected);
        self.failure = Some(failed.failure);
        if failed.failure == Failure::ClosedEarly {
            let (upstream, reused) = (id, failed.stale);
            self.broken = Some(BrokenConnection { upstream, reused });
        }
        if failed.stale {
            self.fresh_only = true;
        } else {
            self.tried.push(id);
        }
    }

    /// Whether the chosen frontend must not get a request that may have crashed another one, because no healthy
    /// frontend would be left.
    fn must_skip(&self, chosen: &RequestGuard, now_ms: u64) -> bool {
        let Some(broken) = self.broken else {
            return false;
        };
        if broken.reused && chosen.upstream.id == broken.upstream {
            return false;
        }
        let is_other = |id| id != chosen.upstream.id && id != broken.upstream;
        let mut others = chosen
            .pool()
            .iter()
            .filter(|upstream| is_other(upstream.id));
        !others.any(|upstream| !upstream.is_ejected(now_ms) && !self.tried.contains(&upstream.id))
    }

    /// Whether there may be another attempt just now.
    fn allows_attempt(&mut self, budget: &RetryBudget) -> bool {
        if self.retry_pending {
            if !policy::below_limit(self.retries) || !budget.withdraw() {
                return false;
            }
            self.retries += 1;
            self.retry_pending = false;
        }
        true
    }

    /// Whether looking at the table again may help; returns when it does, or at the end of the
    /// time that a request is held.
    async fn wait(&mut self, attempts: &Attempts<'_>, hold: Duration) -> bool {
        let now = tokio::time::Instant::now();
        let until = *self.hold_deadline.get_or_insert(now + hold);
        let revision = || attempts.router.resolve(attempts.host, 0).revision;
        let Some(table_wait) = &mut self.table_wait else {
            // A table that came before this subscription is seen by looking once more.
            self.table_wait = Some(TableWait {
                changes: Some(attempts.router.changes()),
                revision: revision(),
            });
            return true;
        };
        // Others' routes change as well, and would have all that wait try in vain at once.
        // Known by its address, which is nobody else's for as long as `held` keeps it.
        let known = table_wait
            .revision
            .as_ref()
            .map(|known| Arc::as_ptr(known).addr());
        let changes = table_wait
            .changes
            .get_or_insert_with(|| attempts.router.changes());
        // Also one that came during the last attempt.
        let changed = async {
            while revision().map(|now| Arc::as_ptr(&now).addr()) == known {
                changes.changed().await?;
            }
            Ok::<(), watch::error::RecvError>(())
        };
        let changed = tokio::time::timeout_at(until, changed).await;
        table_wait.revision = revision();
        // A new table may say otherwise of those where the request failed.
        self.tried.clear();
        self.retries = self.sent;
        // With this table it is the first attempt, unless a frontend has seen one.
        self.retry_pending &= self.sent > 0;
        matches!(changed, Ok(Ok(())))
    }
}

impl ForwardError {
    /// What the client is told.
    pub(crate) fn reason(self, host: &str) -> Reason<'_> {
        match self {
            Self::UnknownHost => Reason::UnknownHost(host),
            Self::NoTable => Reason::NoTable,
            Self::Forbidden => Reason::Forbidden(host),
            Self::Maintenance => Reason::Maintenance(host),
            Self::NoHealthyUpstream | Self::Failed(Failure::NotConnected) => {
                Reason::NoHealthyUpstream(host)
            }
            Self::Failed(Failure::ClosedEarly | Failure::Unreachable | Failure::Malformed) => {
                Reason::BadGateway(host)
            }
            Self::Failed(Failure::TimedOut) => Reason::Timeout(host),
            Self::Failed(Failure::ClientTimedOut) => Reason::RequestTimeout,
        }
    }
}
