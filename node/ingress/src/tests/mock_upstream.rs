//! A mock upstream that records its requests.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use fleet_proto::internal::backend::Protocol;
use futures::StreamExt as _;
use http::{HeaderMap, Request, Response, StatusCode};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::{Notify, watch};
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use super::harness::TIMEOUT;
use super::tls::certificates::TestCertificate;

/// Responds with its id, except at these paths:
/// - `/blocked` waits for `unblock`.
/// - `/echo` streams the request body back.
/// - `/count` returns the number of body bytes and the number of trailers.
/// - `/work` takes 100 ms of its only worker, and `/slow` a second without one.
/// - `/large` returns 32 KiB.
/// - `/events` sends one event, and another after `unblock`.
/// - `/break` aborts the connection.
/// - `/upgrade` accepts any upgrade and echoes the bytes.
///
/// A request header `Reply-NAME` becomes the response header `NAME`, and `Reply-Status` the status.
pub(super) struct MockUpstream {
    pub(super) id: u64,
    pub(super) address: SocketAddr,
    pub(super) protocol: Protocol,
    inner: Arc<Inner>,
    accept_task: Option<AbortOnDropHandle<()>>,
    /// Bound but not listening, so that the port is not reused after `kill`.
    _reserved: TcpSocket,
}

struct Inner {
    id: u64,
    requests: Mutex<Vec<RecordedRequest>>,
    connections: Mutex<u64>,
    request_count: watch::Sender<usize>,
    /// The number of `/echo` responses that have ended or were aborted.
    finished_echoes: watch::Sender<usize>,
    unblocked: watch::Sender<bool>,
    killed: CancellationToken,
    /// Ends the current connections, but not later ones.
    disconnected: Notify,
    tasks: TaskTracker,
    worker: tokio::sync::Mutex<()>,
}

#[derive(Clone, Debug)]
pub(super) struct RecordedRequest {
    /// The method and the path with its query, such as `GET /a?b`.
    pub(super) line: String,
    pub(super) headers: HeaderMap,
}

impl MockUpstream {
    pub(super) async fn start(id: u64) -> Self {
        Self::with_protocol(id, Protocol::Http1).await
    }

    pub(super) async fn with_protocol(id: u64, protocol: Protocol) -> Self {
        let reserved = TcpSocket::new_v4().unwrap();
        reserved.set_reuseaddr(true).unwrap();
        reserved.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = reserved.local_addr().unwrap();
        let listener = TcpListener::bind(address).await.unwrap();
        let inner = Arc::new(Inner {
            id,
            requests: Mutex::default(),
            connections: Mutex::new(0),
            request_count: watch::Sender::new(0),
            finished_echoes: watch::Sender::new(0),
            unblocked: watch::Sender::new(false),
            killed: CancellationToken::new(),
            disconnected: Notify::new(),
            tasks: TaskTracker::new(),
            worker: tokio::sync::Mutex::default(),
        });
        let accept_task = tokio::spawn(accept(listener, protocol, Arc::clone(&inner)));
        let accept_task = Some(AbortOnDropHandle::new(accept_task));
        Self {
            id,
            address,
            protocol,
            inner,
            accept_task,
            _reserved: reserved,
        }
    }

    pub(super) fn requests(&self) -> Vec<RecordedRequest> {
        self.inner.requests.lock().unwrap().clone()
    }

    pub(super) fn connections(&self) -> u64 {
        *self.inner.connections.lock().unwrap()
    }

    /// Waits until `count` requests have arrived.
    pub(super) async fn wait_for_requests(&self, count: usize) {
        let mut request_count = self.inner.request_count.subscribe();
        let reached = request_count.wait_for(|requests| *requests >= count);
        tokio::time::timeout(TIMEOUT, reached)
            .await
            .expect("requests")
            .unwrap();
    }

    /// Waits until `count` `/echo` responses have ended.
    pub(super) async fn wait_for_echoes(&self, count: usize) {
        let mut finished_echoes = self.inner.finished_echoes.subscribe();
        let reached = finished_echoes.wait_for(|finished_echoes| *finished_echoes >= count);
        tokio::time::timeout(TIMEOUT, reached)
            .await
            .expect("ends")
            .unwrap();
    }

    /// Lets current and future `/blocked` and `/events` requests finish.
    pub(super) fn unblock(&self) {
        self.inner.unblocked.send_replace(true);
    }

    pub(super) fn block(&self) {
        self.inner.unblocked.send_replace(false);
    }

    /// Closes all connections, and keeps listening.
    pub(super) fn disconnect(&self) {
        self.inner.disconnected.notify_waiters();
    }

    /// Closes the port and all connections, as `kill -9` would.
    pub(super) async fn kill(&mut self) {
        if let Some(accept_task) = self.accept_task.take() {
            accept_task.abort();
            let _ = accept_task.await;
        }
        self.inner.killed.cancel();
        self.inner.tasks.close();
        self.inner.tasks.wait().await;
    }
}

/// Dropped when an `/echo` response ends.
struct EchoGuard(Arc<Inner>);

impl Drop for EchoGuard {
    fn drop(&mut self) {
        self.0
            .finished_echoes
            .send_modify(|finished_echoes| *finished_echoes += 1);
    }
}

async fn accept(listener: TcpListener, protocol: Protocol, inner: Arc<Inner>) {
    let acceptor = |alpn| TestCertificate::new(&["unrelated.test"]).acceptor(alpn);
    let acceptor = match protocol {
        Protocol::Http1Tls => Some(acceptor("http/1.1")),
        Protocol::Http2Tls => Some(acceptor("h2")),
        _ => None,
    };
    loop {
        let (stream, _) = listener.accept().await.unwrap();
        *inner.connections.lock().unwrap() += 1;
        let shared = Arc::clone(&inner);
        let service = service_fn(move |request| respond_as_asked(Arc::clone(&shared), request));
        let shared = Arc::clone(&inner);
        let acceptor = acceptor.clone();
        inner.tasks.spawn(async move {
            let disconnected = shared.disconnected.notified();
            let connection = async {
                let io = TokioIo::new(match acceptor {
                    Some(acceptor) => Either::Left(acceptor.accept(stream).await.unwrap()),
                    None => Either::Right(stream),
                });
                match protocol {
                    Protocol::Http1 | Protocol::Http1Tls => {
                        let builder = hyper::server::conn::http1::Builder::new();
                        let connection = builder.serve_connection(io, service);
                        drop(connection.with_upgrades().await);
                    }
                    Protocol::Tcp | Protocol::Udp => unreachable!("not HTTP"),
                    Protocol::Http2 | Protocol::Http2Tls => {
                        let builder =
                            hyper::server::conn::http2::Builder::new(TokioExecutor::new());
                        drop(builder.serve_connection(io, service).await);
                    }
                }
            };
            tokio::select! {
                () = connection => {}
                () = shared.killed.cancelled() => {}
                () = disconnected => {}
            }
        });
    }
}

async fn respond_as_asked(
    inner: Arc<Inner>,
    request: Request<Incoming>,
) -> Result<Response<BoxBody<Bytes, hyper::Error>>, std::io::Error> {
    let asked = request.headers().clone();
    let mut response = respond(inner, request).await?;
    for (name, value) in &asked {
        match name.as_str().strip_prefix("reply-") {
            Some("status") => {
                *response.status_mut() = StatusCode::from_bytes(value.as_bytes()).unwrap()
            }
            Some(name) => drop(
                response
                    .headers_mut()
                    .insert(http::HeaderName::try_from(name).unwrap(), value.clone()),
            ),
            None => {}
        }
    }
    Ok(response)
}

async fn respond(
    inner: Arc<Inner>,
    mut request: Request<Incoming>,
) -> Result<Response<BoxBody<Bytes, hyper::Error>>, std::io::Error> {
    let path = request
        .uri()
        .path_and_query()
        .map_or("", |path| path.as_str());
    let line = format!("{} {path}", request.method());
    let headers = request.headers().clone();
    {
        let mut requests = inner.requests.lock().unwrap();
        requests.push(RecordedRequest { line, headers });
        inner.request_count.send_replace(requests.len());
    }
    let text = |text: String| {
        Full::from(text)
            .map_err(|never: Infallible| match never {})
            .boxed()
    };
    match request.uri().path() {
        "/blocked" => {
            let mut unblocked = inner.unblocked.subscribe();
            let _ = unblocked.wait_for(|unblocked| *unblocked).await;
        }
        "/work" => {
            let _worker = inner.worker.lock().await;
            super::harness::work_for(100).await;
        }
        "/slow" => super::harness::work_for(1_000).await,
        "/events" => {
            let mut unblocked = inner.unblocked.subscribe();
            let first = futures::stream::once(async { "data: one\n\n" });
            let second = futures::stream::once(async move {
                let _ = unblocked.wait_for(|unblocked| *unblocked).await;
                "data: two\n\n"
            });
            let events = first.chain(second);
            let events = events.map(|event| Ok(Frame::data(Bytes::from_static(event.as_bytes()))));
            let response = Response::builder().header("content-type", "text/event-stream");
            return Ok(response
                .body(BodyExt::boxed(StreamBody::new(events)))
                .unwrap());
        }
        "/echo" => {
            let finished_echoes = EchoGuard(Arc::clone(&inner));
            let body = request.into_body().map_frame(move |frame| {
                let _ = &finished_echoes;
                frame
            });
            return Ok(Response::new(body.boxed()));
        }
        "/large" => return Ok(Response::new(text("x".repeat(32 << 10)))),
        "/break" => return Err(std::io::ErrorKind::ConnectionReset.into()),
        "/count" => {
            let body = request
                .into_body()
                .collect()
                .await
                .map_err(std::io::Error::other)?;
            let trailers = body.trailers().cloned().unwrap_or_default();
            let bytes = body.to_bytes().len();
            return Ok(Response::new(text(format!("{bytes} {}", trailers.len()))));
        }
        "/upgrade" => {
            let protocol = request.headers()["upgrade"].clone();
            let upgrade = hyper::upgrade::on(&mut request);
            let killed = inner.killed.clone();
            inner.tasks.spawn(async move {
                let Ok(upgraded) = upgrade.await else { return };
                let (mut read, mut write) = tokio::io::split(TokioIo::new(upgraded));
                tokio::select! {
                    _ = tokio::io::copy(&mut read, &mut write) => {}
                    () = killed.cancelled() => {}
                }
            });
            let response = Response::builder()
                .status(StatusCode::SWITCHING_PROTOCOLS)
                .header("connection", "upgrade")
                .header("upgrade", protocol)
                .header("sec-websocket-accept", "yes");
            return Ok(response.body(text(String::new())).unwrap());
        }
        _ => {}
    }
    Ok(Response::new(text(inner.id.to_string())))
}
