//! Upstream connections and their pool.
//!
//! An HTTP/1.1 connection returns to the pool only after a complete request and a complete
//! response. An early response, a failed body, an upgrade or a cancelled request can leave bytes
//! that would corrupt the next exchange, so the connection is closed. A close or extra bytes from
//! the upstream are detected when the connection is taken from the pool.
//!
//! HTTP/2 connections are shared instead (see `http2_conn`).

mod client_conn;
pub(crate) mod error;
mod http2_conn;
mod http2_upload;
pub(crate) mod request;
pub(crate) mod tcp_connect;

use std::future::poll_fn;
use std::sync::Mutex;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::Bytes;
use fleet_network::Dialer;
use fleet_proto::internal::backend::Protocol;
use http::response::Parts;
use http_body::{Frame, SizeHint};

use self::client_conn::ClientConn;
use self::error::{ConnectError, SendError, UpstreamError};
use self::http2_conn::{Http2Pool, Http2Stream};
use self::request::UpstreamRequest;
use self::tcp_connect::{CanFailOver, UpstreamSocket, open_socket};
use crate::body::RequestBody;
use crate::clock;
use crate::limit;
use crate::limit::env_limits::Permit;
use crate::lock;
use crate::net::lazy_timer::LazyTimer;
use crate::protocol::interim::InterimQueue;
use crate::route::request_guard;
use crate::route::upstream::{Connections, Upstream};

/// Counts a request as in flight at an upstream until it is dropped.
pub(crate) type RequestGuard = request_guard::RequestGuard<ConnectionPool>;

/// The connections to one upstream.
#[derive(Debug, Default)]
pub(crate) struct ConnectionPool {
    idle: Mutex<IdleList>,
    http2: Http2Pool,
}

/// The idle HTTP/1.1 connections.
#[derive(Debug)]
struct IdleList {
    /// Oldest first.
    connections: Vec<IdleConnection>,
    /// How long an idle connection can be reused. It only shrinks, to stay below the upstream's own
    /// timeout: a non-idempotent request fails if the upstream closes the connection at the same
    /// time.
    timeout: Duration,
}

impl Default for IdleList {
    fn default() -> Self {
        Self {
            connections: Vec::new(),
            timeout: limit::UPSTREAM_IDLE_TIMEOUT,
        }
    }
}

impl IdleList {
    fn shorten(&mut self, timeout: Duration) {
        self.timeout = self
            .timeout
            .min(timeout.max(limit::MIN_UPSTREAM_IDLE_TIMEOUT));
    }

    /// Returns whether a connection can carry a request, and shortens the timeout if the upstream
    /// has closed it. `use_syscall` checks the socket with a system call instead of the runtime's
    /// cached readiness.
    fn is_usable(&mut self, idle: &IdleConnection, use_syscall: bool, now: Instant) -> bool {
        let age = now.duration_since(idle.since);
        let open = idle.conn.is_idle(use_syscall);
        if !open {
            // The upstream's timeout is shorter than `age`. Use half of `age`, because idle
            // connections are checked only once a second and this one may have closed earlier.
            self.shorten(age / 2);
        }
        open && age < self.timeout
    }
}

#[derive(Debug)]
struct IdleConnection {
    conn: Box<ClientConn>,
    /// Limits the wait for a response head. It is kept for the connection's next request.
    timer: LazyTimer,
    since: Instant,
}

/// An HTTP/1.1 connection or an HTTP/2 stream. Dropping it closes or resets it.
#[derive(Debug)]
pub(crate) struct Connection {
    inner: Inner,
    timer: LazyTimer,
    /// The connection has carried a request before, so its failure may not be the upstream's fault.
    pub(crate) reused: bool,
}

#[derive(Debug)]
enum Inner {
    Http1(Box<ClientConn>),
    Http2(Http2Stream),
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct ConnectionRequirements {
    /// A new connection is required, because an idle one has failed.
    pub(crate) must_be_new: bool,
    /// The request can be retried, so a cheaper check of an idle connection is enough.
    pub(crate) retryable: bool,
    pub(crate) now: Instant,
}

impl Connection {
    /// Returns an idle or new HTTP/1.1 connection, or a new HTTP/2 stream. The futures that connect
    /// are boxed, so that they do not enlarge the future of every request.
    pub(crate) async fn get(
        upstream: &Upstream<ConnectionPool>,
        requirements: ConnectionRequirements,
        dialer: &Dialer,
        can_fail_over: CanFailOver<'_>,
    ) -> Result<Self, ConnectError> {
        let connect = || open_socket(upstream, dialer, can_fail_over);
        if matches!(upstream.protocol, Protocol::Http2 | Protocol::Http2Tls) {
            let stream = Box::pin(upstream.connections.http2.open_stream(connect())).await?;
            return Ok(Self {
                reused: stream.reused,
                inner: Inner::Http2(stream),
                timer: LazyTimer::default(),
            });
        }
        let idle = match requirements.must_be_new {
            true => None,
            false => upstream
                .connections
                .take(!requirements.retryable, requirements.now),
        };
        let reused = idle.is_some();
        let (conn, timer) = match idle {
            Some(idle) => (idle.conn, idle.timer),
            None => {
                let conn = ClientConn::new(Box::pin(connect()).await?);
                (Box::new(conn), LazyTimer::default())
            }
        };
        Ok(Self {
            inner: Inner::Http1(conn),
            timer,
            reused,
        })
    }

    /// Returns whether a failure may only mean that the upstream closed an idle connection. This
    /// does not apply to HTTP/2, which announces a close before it accepts a request.
    pub(crate) fn was_idle(&self) -> bool {
        self.reused && matches!(self.inner, Inner::Http1(_))
    }

    pub(crate) fn start_request(&mut self, outgoing: &UpstreamRequest<'_>, body: RequestBody) {
        match &mut self.inner {
            Inner::Http1(conn) => conn.start_request(outgoing, body),
            Inner::Http2(stream) => stream.start_request(outgoing, body),
        }
    }

    /// Sends the request and waits for the response head. Returns `None` if `until` passes first.
    pub(crate) async fn response_head(
        &mut self,
        until: Instant,
        interim: Option<&InterimQueue>,
    ) -> Option<Result<Parts, SendError>> {
        let until = until.into();
        poll_fn(|cx| {
            let head = match &mut self.inner {
                Inner::Http1(conn) => conn.poll_head(cx, interim).map_err(SendError::Failed),
                Inner::Http2(stream) => stream.poll_head(cx),
            };
            match head {
                Poll::Ready(head) => Poll::Ready(Some(head)),
                Poll::Pending => self.timer.poll(until, cx).map(|()| None),
            }
        })
        .await
    }

    /// See [`ClientConn::set_tcp_user_timeout`]. It has no effect on an HTTP/2 connection, because
    /// the other requests that share the connection may not be retryable.
    pub(crate) fn set_tcp_user_timeout(&self, timeout: Option<Duration>) {
        if let Inner::Http1(conn) = &self.inner {
            conn.set_tcp_user_timeout(timeout);
        }
    }
}

impl ConnectionPool {
    /// Drops the connections that have been idle for too long or that the upstream has closed.
    pub(crate) fn close_unused(&self, now: Instant) {
        let mut idle = lock(&self.idle);
        let mut connections = std::mem::take(&mut idle.connections);
        connections.retain(|connection| idle.is_usable(connection, false, now));
        idle.connections = connections;
        drop(idle);
        self.http2.close_unused(now, limit::UPSTREAM_IDLE_TIMEOUT);
    }

    /// Takes the most recently used connection that can carry a request.
    fn take(&self, use_syscall: bool, now: Instant) -> Option<IdleConnection> {
        let mut idle = lock(&self.idle);
        while let Some(last) = idle.connections.pop() {
            if idle.is_usable(&last, use_syscall, now) {
                return Some(last);
            }
        }
        None
    }

    fn put(&self, conn: Box<ClientConn>, timer: LazyTimer) {
        let mut idle = lock(&self.idle);
        if let Some(announced_timeout) = conn.idle_timeout {
            idle.shorten(announced_timeout * 4 / 5);
        }
        if idle.connections.len() >= limit::MAX_IDLE_CONNECTIONS {
            idle.connections.remove(0);
        }
        idle.connections.push(IdleConnection {
            conn,
            timer,
            since: clock::now(),
        });
    }
}

impl Connections for ConnectionPool {
    fn close_idle(&self) {
        lock(&self.idle).connections.clear();
        self.http2.clear();
    }
}

/// One request and its response on one connection.
#[derive(Debug)]
pub(crate) struct Exchange {
    // Declared before the guard, so that the connection is closed before the upstream counts as
    // idle.
    connection: Connection,
    guard: RequestGuard,
    /// Counts the request against its environment's limits.
    permit: Option<Permit>,
}

impl Exchange {
    pub(crate) fn new(connection: Connection, guard: RequestGuard) -> Self {
        Self {
            connection,
            guard,
            permit: None,
        }
    }

    /// Keeps `permit` until the exchange ends.
    pub(crate) fn set_permit(&mut self, permit: Option<Permit>) {
        self.permit = permit;
    }

    pub(crate) fn guard(&self) -> &RequestGuard {
        &self.guard
    }

    /// See [`RequestGuard::mark_long_lived`].
    pub(crate) fn mark_long_lived(&mut self) {
        self.guard.mark_long_lived();
    }

    /// Reads the next frame of the response body.
    pub(crate) fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, UpstreamError>>> {
        match &mut self.connection.inner {
            Inner::Http1(conn) => conn.poll_frame(cx),
            Inner::Http2(stream) => stream.poll_frame(cx),
        }
    }

    pub(crate) fn is_end_stream(&self) -> bool {
        match &self.connection.inner {
            Inner::Http1(conn) => conn.is_end_stream(),
            Inner::Http2(stream) => stream.is_end_stream(),
        }
    }

    pub(crate) fn size_hint(&self) -> SizeHint {
        match &self.connection.inner {
            Inner::Http1(conn) => conn.size_hint(),
            Inner::Http2(stream) => stream.size_hint(),
        }
    }

    /// See [`ClientConn::upgraded`]. The connection is only borrowed, so that the exchange stays
    /// alive and the request still counts as in flight at the upstream.
    pub(crate) fn upgraded(&mut self) -> Option<(&[u8], &mut UpstreamSocket)> {
        match &mut self.connection.inner {
            Inner::Http1(conn) => Some(conn.upgraded()),
            Inner::Http2(_) => None,
        }
    }

    /// Ends the exchange after a complete response, and returns a reusable connection to the pool.
    pub(crate) fn complete(self) {
        let Self {
            connection,
            guard,
            permit: _,
        } = self;
        let Inner::Http1(conn) = connection.inner else {
            return;
        };
        if conn.is_reusable() {
            guard.upstream.connections.put(conn, connection.timer);
            // The upstream may have been removed from the route table, and its pool cleared, just
            // before `put`.
            if guard.upstream.is_withdrawn() {
                guard.upstream.connections.close_idle();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    /// Puts a connection into the pool, and returns the upstream's end of it.
    async fn put(pool: &ConnectionPool, announced_timeout: Option<Duration>) -> TcpStream {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let local = TcpStream::connect(listener.local_addr().unwrap()).await;
        let mut conn = ClientConn::new(UpstreamSocket::Left(fleet_network::Stream::Tcp(
            local.unwrap(),
        )));
        conn.idle_timeout = announced_timeout;
        pool.put(Box::new(conn), LazyTimer::default());
        listener.accept().await.unwrap().0
    }

    /// Returns whether the newest connection would be reused at this age.
    fn reuses(pool: &ConnectionPool, age_ms: u64) -> bool {
        let since = lock(&pool.idle).connections.last().unwrap().since;
        let now = since + Duration::from_millis(age_ms);
        pool.take(true, now).is_some()
    }

    #[tokio::test]
    async fn the_idle_timeout_is_learned_from_a_closed_connection() {
        let pool = ConnectionPool::default();
        let _open = put(&pool, None).await;
        assert!(reuses(&pool, 3_900));
        drop(put(&pool, None).await);
        while lock(&pool.idle).connections[0].conn.is_idle(true) {
            tokio::task::yield_now().await;
        }
        assert!(!reuses(&pool, 2_900));
        for (age_ms, reused) in [(1_400, true), (1_500, false)] {
            let _open = put(&pool, None).await;
            assert_eq!(reuses(&pool, age_ms), reused);
        }
    }

    #[tokio::test]
    async fn an_announced_idle_timeout_is_respected() {
        for (seconds, age_ms, reused) in [(2, 1_500, true), (2, 1_700, false), (60, 4_000, false)] {
            let pool = ConnectionPool::default();
            let _open = put(&pool, Some(Duration::from_secs(seconds))).await;
            assert_eq!(reuses(&pool, age_ms), reused, "{seconds} s");
        }
    }
}
