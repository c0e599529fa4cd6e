//! The load generators of the benchmark.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Empty};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::backend::BODY_BYTES;
use super::backend::JSON_BYTES;
use super::connector::{Connector, Stream};
use crate::wait;

/// A request to one of `routes` hosts, with `body` bytes of content.
#[derive(Clone, Copy, Debug)]
pub(super) struct Request {
    pub(super) routes: usize,
    pub(super) body: usize,
    pub(super) site: Site,
}

/// What the proxy does for the host of a request.
#[derive(Clone, Copy, Debug)]
pub(super) enum Site {
    Plain,
    Prefixes,
    Gzip,
    /// A cacheable page of this size.
    Page(usize),
    /// Another cacheable page for each request.
    DistinctPages,
}

pub const PAGES_HOST: &str = "web.prod.pages.localhost";
pub(super) const PREFIXES: usize = 100;
pub(super) const PREFIX_HOST: &str = "prefixes.bench.test";
pub(super) const GZIP_HOST: &str = "gzip.bench.test";

pub(super) fn prefix(number: usize) -> String {
    format!("/api/service-{}", number % PREFIXES)
}

pub(super) fn host(number: usize) -> String {
    format!("h{number}.bench.test")
}

impl Request {
    /// Cycles through the hosts with a large stride, so that consecutive requests use distant
    /// routes.
    fn host(self, request_number: usize) -> String {
        host(request_number.wrapping_mul(7_919) % self.routes)
    }

    fn bytes(self, request_number: usize) -> Vec<u8> {
        let host = self.host(request_number);
        let mut bytes = match (self.site, self.body) {
            (Site::Prefixes, _) => format!(
                "GET {}/users/7 HTTP/1.1\r\nHost: {PREFIX_HOST}\r\n\r\n",
                prefix(request_number)
            )
            .into_bytes(),
            (Site::Gzip, _) => {
                format!("GET /json HTTP/1.1\r\nHost: {GZIP_HOST}\r\nAccept-Encoding: gzip\r\n\r\n")
                    .into_bytes()
            }
            (Site::Page(size), _) => {
                format!("GET /bytes/{size} HTTP/1.1\r\nHost: {PAGES_HOST}\r\n\r\n").into_bytes()
            }
            (Site::DistinctPages, _) => format!(
                "GET /bytes/{BODY_BYTES}?{request_number} HTTP/1.1\r\nHost: {PAGES_HOST}\r\n\r\n"
            )
            .into_bytes(),
            (_, 0) => format!("GET / HTTP/1.1\r\nHost: {host}\r\n\r\n").into_bytes(),
            (_, length) => {
                format!("POST / HTTP/1.1\r\nHost: {host}\r\nContent-Length: {length}\r\n\r\n")
                    .into_bytes()
            }
        };
        bytes.resize(bytes.len() + self.body, b'y');
        bytes
    }
}

/// Sends requests as fast as possible on keep-alive connections, one at a time on each.
pub(super) async fn keep_alive(
    connector: Connector,
    request: Request,
    connections: usize,
    requests: usize,
) -> Result<()> {
    run_clients(connections, requests, move |counter| {
        let connector = connector.clone();
        async move {
            let mut stream = connector.open(&host(0), true).await?;
            let mut read = Vec::new();
            while let Some(request_number) = counter.next() {
                stream.write_all(&request.bytes(request_number)).await?;
                stream.flush().await?;
                read_response(&mut stream, request.site, &mut read).await?;
                if let Site::Gzip = request.site {
                    while !read.ends_with(b"\r\n0\r\n\r\n") {
                        ensure!(
                            tokio::time::timeout(
                                wait::DEFAULT_DEADLINE,
                                stream.read_buf(&mut read)
                            )
                            .await??
                                > 0,
                            "the response is incomplete"
                        );
                    }
                    ensure!(
                        read.len() < JSON_BYTES / 4,
                        "{} bytes after compression",
                        read.len()
                    );
                }
            }
            Ok(())
        }
    })
    .await
}

/// Sends requests as fast as possible, each on a new connection.
pub(super) async fn connection_per_request(
    connector: Connector,
    request: Request,
    at_once: usize,
    requests: usize,
) -> Result<()> {
    run_clients(at_once, requests, move |counter| {
        let connector = connector.clone();
        async move {
            while let Some(request_number) = counter.next() {
                let mut stream = connector.open(&request.host(request_number), false).await?;
                stream.write_all(&request.bytes(request_number)).await?;
                stream.flush().await?;
                read_response(&mut stream, request.site, &mut Vec::new()).await?;
            }
            Ok(())
        }
    })
    .await
}

/// Sends requests on concurrent streams of one HTTP/2 connection.
pub(super) async fn multiplexed(
    to: SocketAddr,
    request: Request,
    streams: usize,
    requests: usize,
) -> Result<()> {
    let builder = hyper::client::conn::http2::Builder::new(TokioExecutor::new());
    let (sender, connection) = builder
        .handshake::<_, Empty<Bytes>>(TokioIo::new(connect(to).await?))
        .await?;
    let connection_task = tokio::spawn(connection);
    let result = run_clients(streams, requests, move |counter| {
        let mut sender = sender.clone();
        async move {
            while let Some(request_number) = counter.next() {
                let uri = format!("http://{}/", request.host(request_number));
                let outgoing = hyper::Request::get(uri).body(Empty::new())?;
                let response = sender.send_request(outgoing).await?;
                ensure!(response.status() == 200, "status {}", response.status());
                let body = response.into_body().collect().await?.to_bytes();
                ensure!(body.len() == BODY_BYTES, "{} bytes", body.len());
            }
            Ok(())
        }
    })
    .await;
    connection_task.abort();
    result
}

/// Opens connections and sends one request on each. The caller keeps them idle.
pub(super) async fn open_idle(to: SocketAddr, connections: usize) -> Result<Vec<TcpStream>> {
    let request = Request {
        routes: 1,
        body: 0,
        site: Site::Plain,
    };
    let mut idle = Vec::with_capacity(connections);
    for request_number in 0..connections {
        let mut stream = connect(to).await?;
        stream.write_all(&request.bytes(request_number)).await?;
        read_response(&mut stream, request.site, &mut Vec::new()).await?;
        idle.push(stream);
    }
    Ok(idle)
}

/// Hands out request numbers. The fields are the next number and the limit.
#[derive(Clone)]
struct RequestCounter(Arc<AtomicUsize>, usize);

impl RequestCounter {
    fn next(&self) -> Option<usize> {
        let request_number = self.0.fetch_add(1, Ordering::Relaxed);
        (request_number < self.1).then_some(request_number)
    }
}

async fn run_clients<F>(
    count: usize,
    requests: usize,
    client: impl Fn(RequestCounter) -> F,
) -> Result<()>
where
    F: Future<Output = Result<()>> + Send + 'static,
{
    let counter = RequestCounter(Arc::default(), requests);
    let mut clients = JoinSet::new();
    for _ in 0..count {
        clients.spawn(client(counter.clone()));
    }
    while let Some(client_result) = clients.join_next().await {
        client_result.context("a client task panicked")??;
    }
    Ok(())
}

async fn connect(to: SocketAddr) -> Result<TcpStream> {
    let stream = tokio::time::timeout(wait::DEFAULT_DEADLINE, TcpStream::connect(to)).await??;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Reads one response of the backend, with any headers that the proxy added.
async fn read_response(
    stream: &mut (impl Stream + ?Sized),
    site: Site,
    read: &mut Vec<u8>,
) -> Result<()> {
    let body = if let Site::Page(size) = site {
        size
    } else {
        BODY_BYTES
    };
    read.clear();
    let mut length = None;
    while length.is_none_or(|length| read.len() < length) {
        let count = tokio::time::timeout(wait::DEFAULT_DEADLINE, stream.read_buf(read)).await??;
        ensure!(count > 0, "the connection closed during a response");
        if length.is_none() {
            let end = read.windows(4).position(|window| window == b"\r\n\r\n");
            if let Some(end) = end {
                let status = read.get(9..12).unwrap_or_default();
                ensure!(
                    status == b"200",
                    "{}",
                    String::from_utf8_lossy(&read[..end])
                );
                length = Some(end + 4 + body);
            }
        }
    }
    Ok(())
}
