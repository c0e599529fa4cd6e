//! Sends a request to an upstream, and retries it on another one when that is safe.
//!
//! If no upstream is available, the request waits for a new route table, for at most the
//! environment's hold timeout. A `RequestGuard` counts the request as in flight at the selected
//! upstream.

mod admission;
mod failure;
pub(crate) mod policy;
mod response_timeout;

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use fleet_admission::Ticket;
use tokio::sync::{OwnedSemaphorePermit, watch};

use self::admission::{Pending, Verdict};
use self::failure::FailedAttempt;
use self::policy::{Failure, RetryFacts};
use self::response_timeout::ResponseTimeout;
use super::Proxy;
use super::upstream::error::SendError;
use super::upstream::request::UpstreamRequest;
use super::upstream::{Connection, ConnectionPool, ConnectionRequirements, Exchange, RequestGuard};
use super::upstream_response::UpstreamResponse;
use crate::body::RequestBody;
use crate::clock::{self, millis, now_ms};
use crate::limit::retry_budget::RetryBudget;
use crate::observe::RequestRecord;
use crate::protocol::error_page::Reason;
use crate::protocol::headers::is_grpc;
use crate::protocol::interim::InterimQueue;
use crate::route::environment::Environment;
use crate::route::load::Outcome;
use crate::route::request_guard::{RouteRequest, Selection};
use crate::route::router::Destination;
use crate::route::upstream::UpstreamId;

/// Why there is no response from an upstream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ForwardError {
    UnknownHost,
    NoTable,
    Forbidden,
    Maintenance,
    NoHealthyUpstream,
    Overloaded,
    Failed(Failure),
}

/// The inputs that all attempts of one request share.
#[derive(Debug)]
pub(crate) struct Attempts<'a> {
    pub(crate) proxy: &'a Arc<Proxy>,
    pub(crate) host: &'a str,
    pub(crate) path: &'a str,
    /// `None` if the client gets no interim responses.
    pub(crate) interim: Option<&'a InterimQueue>,
    pub(crate) client: IpAddr,
    /// For the first selection, so that it chooses the release in whose cache the request has looked.
    pub(crate) entropy: u64,
}

/// The state that is carried from one attempt to the next.
#[derive(Debug, Default)]
struct RetryState {
    tried: Vec<UpstreamId>,
    /// Retries that count against the limit. A wait for a new table resets it to
    /// `delivered_attempts`.
    retries: u32,
    /// Failed attempts that may have reached an upstream.
    delivered_attempts: u32,
    /// The last attempt failed, and `allows_attempt` has not yet allowed and counted the retry.
    retry_pending: bool,
    /// The next retry has already been charged to the budget.
    retry_reserved: AtomicBool,
    /// An idle connection has failed, so further attempts use new connections.
    needs_new_connection: bool,
    /// The upstream whose connection broke during the request. The request may have crashed it.
    broken_connection: Option<BrokenConnection>,
    /// The request has been counted in the environment's retry budget, which limits retries to a
    /// fraction of all requests.
    has_added_to_budget: bool,
    failure: Option<Failure>,
    /// Set when the request first waits for a new table.
    hold_deadline: Option<tokio::time::Instant>,
    table_wait: Option<TableWait>,
    /// When the request began to wait for an overloaded upstream.
    queued_at: Option<Instant>,
    /// Of the current attempt.
    ticket: Option<Ticket>,
}

#[derive(Clone, Copy, Debug)]
struct BrokenConnection {
    upstream: UpstreamId,
    /// The connection had been idle, so the upstream may just have closed it.
    reused: bool,
}

#[derive(Debug)]
struct TableWait {
    /// Subscribed only while waiting, because the metrics count each subscriber as a waiting
    /// request.
    changes: Option<watch::Receiver<u64>>,
    /// The version of the environment's routes that could not serve the request.
    revision: Option<Arc<Environment<ConnectionPool>>>,
    _permit: OwnedSemaphorePermit,
}

enum Attempt {
    Responded(UpstreamResponse),
    /// The idle connection was already closed, so nothing was sent. Another connection may work.
    NotSent(RequestBody),
    Failed(FailedAttempt),
}

impl Attempts<'_> {
    /// Tries upstreams until one responds or no further attempt is allowed.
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
        // Whether the request may be sent again after an upstream may have received it: it is
        // idempotent and has no body.
        let retryable = is_safe(Failure::Unreachable);
        let is_exempt = admission::is_exempt(outgoing, &body);
        loop {
            let (guard, mut started_at, now) = self.choose(&mut state, outgoing).await?;
            if !is_exempt {
                state.ticket = guard.upstream.gate.update(now, |it| it.admit(now));
                if state.ticket.is_none() {
                    if !Box::pin(state.wait_in_queue(&guard, self.proxy.started)).await? {
                        continue;
                    }
                    started_at = clock::now();
                }
            }
            record.upstream_chosen(guard.upstream.id, &guard.upstream.stats, || guard.service());
            let id = guard.upstream.id;
            if !std::mem::replace(&mut state.has_added_to_budget, true) {
                guard.environment.retry_budget.deposit();
            }
            let requirements = ConnectionRequirements {
                must_be_new: state.needs_new_connection,
                retryable,
                now: started_at,
            };
            let failed = match self
                .attempt(guard, outgoing, body, requirements, &state)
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
            // A process that exits can break an idle connection and then accept and break a new
            // one, so only another upstream counts as a second crash.
            let broken_again = failure == Failure::ClosedEarly
                && state.broken_connection.is_some_and(|it| it.upstream != id);
            state.record_failure(id, &failed);
            record.attempt_failed(failure != Failure::NotConnected);
            // The failed attempt may have consumed the body, but a retryable request has none.
            let resend_body = failed.body.or(retryable.then_some(RequestBody::Absent));
            body = match resend_body {
                Some(body) if is_safe(failure) && !broken_again => body,
                _ => return Err(ForwardError::Failed(failure)),
            };
        }
    }

    /// Selects an upstream, and returns it with the time of selection. If none is available, waits
    /// until a new route table arrives or the hold timeout expires.
    async fn choose(
        &self,
        state: &mut RetryState,
        outgoing: &UpstreamRequest<'_>,
    ) -> Result<(RequestGuard, Instant, u64), ForwardError> {
        loop {
            let now = clock::now();
            let now_ms = millis(now.duration_since(self.proxy.started));
            let selection = self.proxy.router.acquire(&RouteRequest {
                host: self.host,
                path: self.path,
                client: self.client,
                headers: &outgoing.headers,
                tried: &state.tried,
                entropy: state.failure.map_or(self.entropy, |_| rand::random()),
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
                    return Ok((guard, now, now_ms));
                }
                // The retries are used up, but the last attempt reached no upstream, so the request
                // can wait for a new table.
                Selection::Upstream(guard) if state.failure == Some(Failure::NotConnected) => {
                    guard.hold_timeout()
                }
                Selection::Upstream(_) => Duration::ZERO,
                Selection::Forbidden => return Err(ForwardError::Forbidden),
                Selection::Maintenance => return Err(ForwardError::Maintenance),
                Selection::UnknownHost if self.proxy.router.has_table() => {
                    return Err(ForwardError::UnknownHost);
                }
                Selection::UnknownHost => return Err(ForwardError::NoTable),
                Selection::NoUpstream { hold } => hold,
            };
            if hold.is_zero() || !Box::pin(state.wait_for_routes(self, hold)).await {
                let failed = state.failure.map(ForwardError::Failed);
                return Err(failed.unwrap_or(ForwardError::NoHealthyUpstream));
            }
        }
    }

    async fn attempt(
        &self,
        guard: RequestGuard,
        outgoing: &UpstreamRequest<'_>,
        body: RequestBody,
        requirements: ConnectionRequirements,
        state: &RetryState,
    ) -> Attempt {
        let (dialer, started_at) = (&self.proxy.dialer, requirements.now);
        let mut pending = Pending {
            guard: &guard,
            request: outgoing,
            ticket: state.ticket,
            started: self.proxy.started,
            is_connected: false,
        };
        let can_fail_over = || state.reserve_retry(&guard, now_ms(self.proxy.started));
        let connection = Connection::get(&guard.upstream, requirements, dialer, &can_fail_over);
        let mut connection = match connection.await {
            Ok(connection) => connection,
            Err(error) => {
                tracing::debug!(frontend = guard.upstream.id, %error, "failed to connect to an upstream");
                if !error.is_local() {
                    guard
                        .upstream
                        .attempt_ended(Outcome::Failed, now_ms(self.proxy.started));
                }
                pending.failed(now_ms(self.proxy.started));
                return Attempt::Failed(FailedAttempt::not_sent(body));
            }
        };
        pending.is_connected = true;
        if state.queued_at.is_none() {
            guard.upstream.attempt_started();
        }
        connection.start_request(outgoing, body);
        let (head, body_timeout) = (guard.response_timeout(), self.proxy.timeouts.body);
        let timeout = ResponseTimeout {
            head,
            // Use the longer timeout for gRPC, where both sides of a stream may be idle from the
            // start.
            body: match outgoing.progress.is_some() && is_grpc(&outgoing.headers) {
                true => body_timeout.max(head),
                false => body_timeout,
            },
            retryable: requirements.retryable,
        };
        let progress = outgoing.progress.as_deref();
        let result = timeout
            .wait(&mut connection, progress, self.interim, started_at)
            .await;
        let ended_at = clock::now();
        let now = millis(ended_at.duration_since(self.proxy.started));
        let error = match result {
            Ok(head) => {
                pending.responded(head.status, now);
                let latency = ended_at.duration_since(state.queued_at.unwrap_or(started_at));
                let status = head.status.as_u16();
                guard
                    .upstream
                    .attempt_ended(Outcome::Responded { status, latency }, now);
                if head.status.is_server_error() {
                    guard.report_failure();
                }
                let exchange = Box::new(Exchange::new(connection, guard));
                return Attempt::Responded(UpstreamResponse { head, exchange });
            }
            Err(error) => error,
        };
        match error {
            SendError::TimedOut => pending.timed_out(),
            _ => pending.failed(now),
        }
        let (failed, upstream_at_fault) = match error {
            SendError::NotSent(body) if connection.reused => return Attempt::NotSent(body),
            SendError::NotSent(body) => (FailedAttempt::not_sent(body), true),
            // One refusal is normal when a connection is full or closing, so the same upstream may
            // be tried again.
            SendError::Refused(body) => {
                let mut failed = FailedAttempt::not_sent(body);
                failed.is_stale_connection = !requirements.must_be_new;
                (failed, requirements.must_be_new)
            }
            SendError::Failed(error) => {
                tracing::debug!(frontend = guard.upstream.id, %error, "no response from an upstream");
                FailedAttempt::from_error(&error, connection.was_idle(), progress)
            }
            SendError::TimedOut => (FailedAttempt::not_retryable(Failure::TimedOut), true),
            SendError::ClientTimedOut => {
                (FailedAttempt::not_retryable(Failure::ClientTimedOut), false)
            }
        };
        if upstream_at_fault {
            guard.upstream.attempt_ended(Outcome::Failed, now);
            guard.report_failure();
        }
        Attempt::Failed(failed)
    }
}

impl RetryState {
    /// Waits for a ticket. Returns false if the caller should select again.
    async fn wait_in_queue(
        &mut self,
        guard: &RequestGuard,
        started: Instant,
    ) -> Result<bool, ForwardError> {
        let since = *self.queued_at.get_or_insert_with(|| {
            // Autoscaling follows the demand, including what is refused.
            guard.upstream.attempt_started();
            clock::now()
        });
        match admission::wait(guard, started, millis(since.duration_since(started))).await {
            Verdict::Admitted(ticket) => self.ticket = Some(ticket),
            Verdict::SelectAgain => {}
            Verdict::Refused => {
                guard.upstream.load.count_refused();
                return Err(ForwardError::Overloaded);
            }
        }
        Ok(self.ticket.is_some())
    }

    fn record_failure(&mut self, id: UpstreamId, failed: &FailedAttempt) {
        self.retry_pending = true;
        self.delivered_attempts += u32::from(failed.failure != Failure::NotConnected);
        self.failure = Some(failed.failure);
        if failed.failure == Failure::ClosedEarly {
            let (upstream, reused) = (id, failed.is_stale_connection);
            self.broken_connection = Some(BrokenConnection { upstream, reused });
        }
        if failed.is_stale_connection {
            self.needs_new_connection = true;
        } else {
            self.tried.push(id);
        }
    }

    /// Returns whether `chosen` must be skipped: the request may have crashed another upstream, and
    /// crashing this one would leave no healthy upstream.
    fn must_skip(&self, chosen: &RequestGuard, now_ms: u64) -> bool {
        let Some(broken_connection) = self.broken_connection else {
            return false;
        };
        if broken_connection.reused && chosen.upstream.id == broken_connection.upstream {
            return false;
        }
        chosen
            .alternatives(&self.tried, now_ms)
            .all(|id| id == broken_connection.upstream)
    }

    /// Returns whether the request could go to another upstream if it gave up on `chosen`. The
    /// retry is charged now, because other requests may use up the budget before it starts.
    fn reserve_retry(&self, chosen: &RequestGuard, now_ms: u64) -> bool {
        let reserved = policy::below_limit(self.retries)
            && chosen.alternatives(&self.tried, now_ms).next().is_some()
            && chosen.environment.retry_budget.withdraw();
        self.retry_reserved.store(reserved, Ordering::Relaxed);
        reserved
    }

    /// Returns whether an attempt may start. A retry is charged to the budget.
    fn allows_attempt(&mut self, budget: &RetryBudget) -> bool {
        if self.retry_pending {
            // Waiting requests all try again at once, and one without budget would wait for another table.
            let reserved = std::mem::take(self.retry_reserved.get_mut())
                || self.table_wait.is_some() && self.delivered_attempts == 0;
            if !policy::below_limit(self.retries) || !(reserved || budget.withdraw()) {
                return false;
            }
            self.retries += 1;
            self.retry_pending = false;
        }
        true
    }

    /// Waits until the environment's routes change or the hold timeout expires. Returns whether the
    /// caller should select again.
    async fn wait_for_routes(&mut self, attempts: &Attempts<'_>, hold: Duration) -> bool {
        let now = tokio::time::Instant::now();
        let until = *self.hold_deadline.get_or_insert(now + hold);
        let router = &attempts.proxy.router;
        let host = Destination::Host(attempts.host.to_owned(), attempts.path.to_owned());
        // Only the revision is needed, so any upstream id can be passed.
        let revision = || router.resolve(&host, 0).revision;
        let Some(table_wait) = &mut self.table_wait else {
            let Some(permit) = revision().and_then(|routes| router.hold(&routes)) else {
                return false;
            };
            // Selecting once more covers a table that arrived before this subscription.
            self.table_wait = Some(TableWait {
                changes: Some(router.changes()),
                revision: revision(),
                _permit: permit,
            });
            return true;
        };
        // Changes to other environments are ignored, because they would make all waiting requests
        // retry at once. Revisions are compared by memory address, which stays unique while
        // `table_wait` keeps the old one alive.
        let old_address = table_wait
            .revision
            .as_ref()
            .map(|old| Arc::as_ptr(old).addr());
        let changes = table_wait.changes.get_or_insert_with(|| router.changes());
        // This also detects a table that arrived during the last attempt.
        let changed = async {
            while revision().map(|new| Arc::as_ptr(&new).addr()) == old_address {
                changes.changed().await?;
            }
            Ok::<(), watch::error::RecvError>(())
        };
        let changed = tokio::time::timeout_at(until, changed).await;
        table_wait.revision = revision();
        // The upstreams that failed may work again according to the new table.
        self.tried.clear();
        self.retries = self.delivered_attempts;
        // The next attempt is not a retry, unless an earlier one may have reached an upstream.
        self.retry_pending &= self.delivered_attempts > 0;
        matches!(changed, Ok(Ok(())))
    }
}

impl ForwardError {
    /// Returns the error page for the client.
    pub(crate) fn reason(self, host: &str) -> Reason<'_> {
        match self {
            Self::UnknownHost => Reason::UnknownHost(host),
            Self::NoTable => Reason::NoTable,
            Self::Forbidden => Reason::Forbidden(host),
            Self::Maintenance => Reason::Maintenance(host),
            Self::Overloaded => Reason::Overloaded(host),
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
