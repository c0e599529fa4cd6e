//! HTTP/2 connections to an upstream.
//!
//! A cancelled request only resets its own stream, so the connection stays usable. All requests
//! therefore share a connection, and another is opened only when the existing ones are at their
//! stream limit.

use std::fmt;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::header::{CONNECTION, HOST, TE, TRANSFER_ENCODING, UPGRADE};
use http::response::Parts;
use http::uri::{Authority, Scheme};
use http::{Request, Response, Uri};
use http_body::{Body as _, Frame, SizeHint};
use hyper::body::Incoming;
use hyper::client::conn::TrySendError;
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::TokioIo;
use rustix::net::sockopt;
use tokio_util::task::AbortOnDropHandle;

use super::error::{ConnectError, SendError, UpstreamError};
use super::http2_upload::{Upload, UploadExecutor};
use super::request::UpstreamRequest;
use super::tcp_connect::{UpstreamSocket, transport};
use crate::body::RequestBody;
use crate::limit;
use crate::lock;

/// The HTTP/2 connections to one upstream.
#[derive(Debug, Default)]
pub(crate) struct Http2Pool {
    connections: Mutex<Vec<Arc<Http2Conn>>>,
    /// Held while connecting, so that concurrent requests do not each open a connection.
    opening: tokio::sync::Mutex<()>,
    /// Counts failed attempts to connect. A request that waited for `opening` fails too if this
    /// count has increased meanwhile.
    failures: AtomicU64,
}

/// Dropping the last reference closes the connection.
#[derive(Debug)]
struct Http2Conn {
    sender: SendRequest<Upload>,
    scheme: Scheme,
    _task: AbortOnDropHandle<()>,
    /// From the upstream's latest SETTINGS frame, capped by the ingress's own limit.
    max_streams: Arc<AtomicUsize>,
    /// The requests in flight.
    requests: AtomicUsize,
    /// The connection has carried a request.
    used: AtomicBool,
    /// The upstream has sent GOAWAY.
    got_goaway: AtomicBool,
    idle_since: Mutex<Instant>,
}

/// One request's stream on a connection.
#[derive(Debug)]
pub(crate) struct Http2Stream {
    connection: Arc<Http2Conn>,
    /// The connection has carried a request before.
    pub(crate) reused: bool,
    stream: StreamState,
    /// The request body, which hyper sends in the background.
    upload: Upload,
}

enum StreamState {
    /// No request has been sent yet, or it has failed before the response head.
    Unused,
    Sent(Pin<Box<ResponseFuture>>),
    Responded(Incoming),
}

type ResponseFuture =
    dyn Future<Output = Result<Response<Incoming>, TrySendError<Request<Upload>>>> + Send;

impl Http2Pool {
    /// Reserves a stream on an existing connection, or on a new one.
    pub(crate) async fn open_stream(
        &self,
        connect: impl Future<Output = Result<UpstreamSocket, ConnectError>>,
    ) -> Result<Http2Stream, ConnectError> {
        if let Some(stream) = self.existing_stream() {
            return Ok(stream);
        }
        let failures = self.failures.load(Ordering::Acquire);
        let _guard = self.opening.lock().await;
        // The previous holder of the lock may have connected, or failed to.
        if let Some(stream) = self.existing_stream() {
            return Ok(stream);
        }
        if self.failures.load(Ordering::Acquire) != failures {
            return Err(ConnectError::RecentFailure);
        }
        match async { Http2Conn::open(connect.await?).await }.await {
            Ok(connection) => {
                let stream = Http2Stream::new(&connection);
                lock(&self.connections).push(connection);
                Ok(stream)
            }
            Err(error) => {
                // A lack of local resources is not a failure of the upstream.
                if !error.is_local() {
                    self.failures.fetch_add(1, Ordering::Release);
                }
                Err(error)
            }
        }
    }

    /// Drops connections that are closed or have been idle for `idle_timeout`.
    pub(crate) fn close_unused(&self, now: Instant, idle_timeout: Duration) {
        lock(&self.connections).retain(|connection| {
            connection.is_open() && !connection.is_idle_for(now, idle_timeout)
        });
    }

    /// Drops all connections. Requests in flight on them still finish.
    pub(crate) fn clear(&self) {
        lock(&self.connections).clear();
    }

    fn existing_stream(&self) -> Option<Http2Stream> {
        let mut open = lock(&self.connections);
        open.retain(|connection| connection.is_open());
        // Prefer the fullest connection, so that surplus connections become idle.
        let available = open.iter().filter(|connection| connection.has_capacity());
        let fullest = available.max_by_key(|c| c.requests.load(Ordering::Relaxed))?;
        Some(Http2Stream::new(fullest))
    }
}

impl Http2Conn {
    async fn open(stream: UpstreamSocket) -> Result<Arc<Self>, ConnectError> {
        let scheme = match stream {
            UpstreamSocket::Left(_) => Scheme::HTTP,
            UpstreamSocket::Right(_) => Scheme::HTTPS,
        };
        // Without a timeout, new requests would use a dead connection until TCP gives up.
        let timeout = limit::HTTP2_TCP_USER_TIMEOUT.as_millis();
        let timeout = u32::try_from(timeout).unwrap_or(u32::MAX);
        sockopt::set_tcp_user_timeout(transport(&stream).tcp(), timeout)
            .map_err(io::Error::from)?;
        // No pings, because gRPC servers close connections that send too many. TCP keepalive
        // detects a dead machine.
        let (sender, connection) = http2::Builder::new(UploadExecutor)
            .initial_stream_window_size(limit::STREAM_WINDOW)
            .initial_connection_window_size(limit::UPSTREAM_WINDOW)
            .max_header_list_size(limit::MAX_HEAD_BYTES as u32)
            .handshake::<_, Upload>(TokioIo::new(stream))
            .await?;
        let max_streams = Arc::new(AtomicUsize::new(limit::MAX_STREAMS as usize));
        let shared_max = Arc::clone(&max_streams);
        let task = tokio::spawn(UploadExecutor::scope(async move {
            let mut connection = std::pin::pin!(connection);
            // Errors are reported to the requests on the connection.
            poll_fn(|cx| {
                let poll_result = connection.as_mut().poll(cx);
                let announced = connection.current_max_send_streams();
                shared_max.store(
                    announced.min(limit::MAX_STREAMS as usize),
                    Ordering::Relaxed,
                );
                poll_result.map(drop)
            })
            .await;
        }));
        Ok(Arc::new(Self {
            sender,
            scheme,
            _task: AbortOnDropHandle::new(task),
            max_streams,
            requests: AtomicUsize::new(0),
            used: AtomicBool::new(false),
            got_goaway: AtomicBool::new(false),
            idle_since: Mutex::new(Instant::now()),
        }))
    }

    fn is_open(&self) -> bool {
        !self.sender.is_closed() && !self.got_goaway.load(Ordering::Relaxed)
    }

    fn has_capacity(&self) -> bool {
        self.requests.load(Ordering::Relaxed) < self.max_streams.load(Ordering::Relaxed)
    }

    fn is_idle_for(&self, now: Instant, idle_timeout: Duration) -> bool {
        let since = *lock(&self.idle_since);
        self.requests.load(Ordering::Relaxed) == 0 && now.duration_since(since) >= idle_timeout
    }
}

impl Http2Stream {
    fn new(connection: &Arc<Http2Conn>) -> Self {
        connection.requests.fetch_add(1, Ordering::Relaxed);
        Self {
            connection: Arc::clone(connection),
            reused: connection.used.swap(true, Ordering::Relaxed),
            stream: StreamState::Unused,
            upload: Upload::default(),
        }
    }

    pub(crate) fn start_request(&mut self, outgoing: &UpstreamRequest<'_>, body: RequestBody) {
        let mut sender = self.connection.sender.clone();
        self.upload = Upload::new(body);
        let request = request(outgoing, &self.connection.scheme, self.upload.clone());
        self.stream = StreamState::Sent(Box::pin(sender.try_send_request(request)));
    }

    /// Waits for the response head.
    pub(crate) fn poll_head(&mut self, cx: &mut Context<'_>) -> Poll<Result<Parts, SendError>> {
        let StreamState::Sent(future) = &mut self.stream else {
            return Poll::Pending;
        };
        let result = ready!(future.as_mut().poll(cx));
        self.stream = StreamState::Unused;
        Poll::Ready(match result {
            Ok(response) => {
                let (head, body) = response.into_parts();
                self.stream = StreamState::Responded(body);
                // The request will not be retried, so the copy of its body can be freed.
                self.upload.commit();
                Ok(head)
            }
            Err(error) => Err(self.classify_error(error)),
        })
    }

    fn classify_error(&self, mut error: TrySendError<Request<Upload>>) -> SendError {
        let unsent = error.take_message().is_some();
        let error = error.into_error();
        let cause = std::error::Error::source(&error).and_then(|e| e.downcast_ref::<h2::Error>());
        let cause = cause.filter(|cause| cause.is_remote());
        // h2 reports GOAWAY only to streams above its last stream id. Neither those nor refused
        // streams were processed (RFC 9113, 8.7).
        let go_away = cause.is_some_and(h2::Error::is_go_away);
        let refused = cause.and_then(h2::Error::reason) == Some(h2::Reason::REFUSED_STREAM);
        self.connection
            .got_goaway
            .fetch_or(go_away, Ordering::Relaxed);
        let body = (unsent || go_away || refused).then(|| self.upload.rewind());
        match body.flatten() {
            Some(body) if unsent => SendError::NotSent(body),
            Some(body) => SendError::Refused(body),
            None => SendError::Failed(UpstreamError::Http2(error)),
        }
    }

    pub(crate) fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, UpstreamError>>> {
        match &mut self.stream {
            StreamState::Responded(body) => {
                let frame = ready!(Pin::new(&mut *body).poll_frame(cx));
                Poll::Ready(match frame {
                    // hyper treats a reset with NO_ERROR as the end of the body, which would hide a
                    // truncated response.
                    None if !body.is_end_stream() => Some(Err(UpstreamError::Ended)),
                    frame => frame.map(|frame| frame.map_err(UpstreamError::Http2)),
                })
            }
            _ => Poll::Ready(None),
        }
    }

    pub(crate) fn is_end_stream(&self) -> bool {
        match &self.stream {
            StreamState::Responded(body) => body.is_end_stream(),
            _ => true,
        }
    }

    pub(crate) fn size_hint(&self) -> SizeHint {
        match &self.stream {
            StreamState::Responded(body) => body.size_hint(),
            _ => SizeHint::with_exact(0),
        }
    }
}

impl fmt::Debug for StreamState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unused => "unused",
            Self::Sent(_) => "sent",
            Self::Responded(_) => "responded",
        })
    }
}

impl Drop for Http2Stream {
    fn drop(&mut self) {
        // Do not cancel the upload in the `Unused` state, where the body may have been taken back
        // for a retry.
        let started = matches!(
            self.stream,
            StreamState::Sent(_) | StreamState::Responded(_)
        );
        if started {
            self.upload.cancel();
        }
        if self.connection.requests.fetch_sub(1, Ordering::Relaxed) == 1 {
            *lock(&self.connection.idle_since) = Instant::now();
        }
    }
}

/// Builds the HTTP/2 request: the host moves into the URI, and connection-specific headers are
/// removed.
fn request(outgoing: &UpstreamRequest<'_>, scheme: &Scheme, body: Upload) -> Request<Upload> {
    let mut request = Request::new(body);
    request.method_mut().clone_from(&outgoing.method);
    let mut headers = outgoing.headers.clone();
    outgoing.forwarded.add_to(&mut headers);
    let host = headers.remove(HOST);
    for name in [CONNECTION, UPGRADE, TRANSFER_ENCODING] {
        headers.remove(name);
    }
    // HTTP/2 allows only this value.
    if headers.get(TE).is_some_and(|te| te != "trailers") {
        headers.remove(TE);
    }
    *request.headers_mut() = headers;
    let mut target = outgoing.path.clone().into_parts();
    target.authority = host.and_then(|host| Authority::try_from(host.as_bytes()).ok());
    target.scheme = target.authority.is_some().then(|| scheme.clone());
    *request.uri_mut() = Uri::from_parts(target).unwrap_or_else(|_| outgoing.path.clone());
    request
}
