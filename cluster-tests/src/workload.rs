//! HTTP load at a constant rate through several ingresses.
//!
//! The generator is open-loop: it schedules requests at a fixed rate without waiting for responses,
//! and measures latency from the scheduled time. A stall therefore affects every request that a
//! real user would have sent during it. [`ConnectionMode`] selects how clients connect.

mod multiplexed;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, ensure};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Empty};
use hyper::body::Incoming;
use hyper::client::conn::http1::SendRequest;
use hyper::{Request, Response, header};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Interval, MissedTickBehavior};

use self::multiplexed::Http2Client;
use crate::history::{Exchange, History, Outcome};
use crate::{process, wait};

/// The timeout of one request. It matches that of browsers and proxies, so a short pause of the
/// machine does not count as a failure of the ingress.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// The maximum size of a response body. The sample apps send less.
const BODY_LIMIT: usize = 4 << 20;

/// The target and the rate of the requests.
#[derive(Debug, Clone)]
pub struct Load {
    pub host: String,
    pub path: String,
    /// Used in round-robin order.
    pub ingresses: Vec<SocketAddr>,
    /// Requests per second over all ingresses.
    pub rate: u32,
}

/// How clients connect.
#[derive(Debug, Clone)]
pub enum ConnectionMode {
    /// HTTP/1.1 with keep-alive connections, as browsers and proxies use.
    KeepAlive,
    /// A new connection for each request.
    New,
    /// HTTP/2 with prior knowledge, on one connection per ingress.
    Http2,
    /// HTTP/2 over TLS with this configuration. The addresses must be the HTTPS ones.
    Http2OverTls(Arc<ClientConfig>),
}

/// Sends requests until [`RunningLoad::stop`] is called.
#[derive(Debug)]
pub struct RunningLoad {
    history: Arc<Mutex<History>>,
    stop: watch::Sender<bool>,
    rate: watch::Sender<u32>,
    generator: JoinHandle<()>,
}

impl Load {
    pub fn start(self) -> RunningLoad {
        self.start_with(ConnectionMode::KeepAlive)
    }

    pub fn start_with(self, mode: ConnectionMode) -> RunningLoad {
        let history = Arc::new(Mutex::new(History::default()));
        let (stop, stop_receiver) = watch::channel(false);
        let (rate, rates) = watch::channel(self.rate);
        let clients = self.ingresses.iter();
        let clients = clients.map(|address| Arc::new(IngressClient::new(*address, mode.clone())));
        let clients = clients.collect();
        let generator = generate(self, clients, Arc::clone(&history), rates, stop_receiver);
        // Each pending request needs a connection. If the limit cannot be raised, requests fail
        // with that reason.
        drop(process::raise_file_limit());
        let generator = tokio::spawn(generator);
        RunningLoad {
            history,
            stop,
            rate,
            generator,
        }
    }
}

impl RunningLoad {
    /// Returns the requests that have finished so far.
    pub fn so_far(&self) -> History {
        self.history
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// Sends `rate` requests per second from now on.
    pub fn change_rate(&self, rate: u32) {
        self.rate.send_replace(rate);
    }

    /// Returns the finished requests that were scheduled at or after `moment`.
    pub fn since(&self, moment: Instant) -> History {
        let history = self.history.lock().unwrap_or_else(PoisonError::into_inner);
        history.since(moment)
    }

    /// Returns at least `count` finished requests that were scheduled after the call.
    pub async fn next_requests(&self, count: usize) -> Result<History> {
        let began = Instant::now();
        wait::until(&format!("{count} new requests"), async || {
            let finished = self.since(began);
            ensure!(finished.sent() >= count, "{finished}");
            Ok(finished)
        })
        .await
    }

    /// Waits until `count` more requests have finished. They may all be old ones from a queue.
    pub async fn wait_for_requests(&self, count: usize) -> Result<()> {
        self.wait_for_requests_within(count, wait::DEFAULT_DEADLINE)
            .await
    }

    /// Like [`RunningLoad::wait_for_requests`], with the time limit `within`.
    pub async fn wait_for_requests_within(&self, count: usize, within: Duration) -> Result<()> {
        let goal = self.count() + count;
        wait::until_within(&format!("{count} more requests"), within, async || {
            let now = self.count();
            if now >= goal {
                Ok(())
            } else {
                Err(anyhow!("{now} of {goal} have finished"))
            }
        })
        .await
    }

    fn count(&self) -> usize {
        self.history
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .exchanges
            .len()
    }

    /// Like [`RunningLoad::stop`], but fails if any request has failed.
    pub async fn stop_without_failures(self) -> Result<History> {
        let history = self.stop().await?;
        ensure!(history.failed() == 0, "{history}");
        Ok(history)
    }

    /// Stops sending, waits for the requests in flight, and returns the history.
    pub async fn stop(self) -> Result<History> {
        self.stop.send_replace(true);
        self.generator
            .await
            .context("the load generator panicked")?;
        Ok(self
            .history
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone())
    }
}

async fn generate(
    load: Load,
    clients: Vec<Arc<IngressClient>>,
    history: Arc<Mutex<History>>,
    mut rates: watch::Receiver<u32>,
    mut stop_receiver: watch::Receiver<bool>,
) {
    let mut clock = ticks(load.rate);
    let mut in_flight = tokio::task::JoinSet::new();
    for request_number in 0_usize.. {
        let scheduled = tokio::select! {
            scheduled = clock.tick() => scheduled.into_std(),
            Ok(()) = rates.changed() => {
                clock = ticks(*rates.borrow_and_update());
                continue;
            }
            _ = stop_receiver.changed() => break,
        };
        let client = Arc::clone(&clients[request_number % clients.len()]);
        let (host, path) = (load.host.clone(), load.path.clone());
        let history = Arc::clone(&history);
        in_flight.spawn(async move {
            let exchange = client.exchange(scheduled, &host, &path).await;
            history
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .exchanges
                .push(exchange);
        });
        while in_flight.try_join_next().is_some() {}
    }
    while in_flight.join_next().await.is_some() {}
}

fn ticks(rate: u32) -> Interval {
    let mut clock = tokio::time::interval(Duration::from_secs(1) / rate.max(1));
    // Requests that a busy machine delayed are sent in a burst, to keep the average rate.
    clock.set_missed_tick_behavior(MissedTickBehavior::Burst);
    clock
}

/// Sends `requests` requests as fast as possible on `connections` keep-alive connections, to
/// measure the cost per request.
pub async fn burst(
    ingress: SocketAddr,
    host: &str,
    path: &str,
    connections: usize,
    requests: usize,
) -> History {
    let client = Arc::new(IngressClient::new(ingress, ConnectionMode::KeepAlive));
    let remaining = Arc::new(AtomicUsize::new(requests));
    let mut tasks = tokio::task::JoinSet::new();
    for _ in 0..connections {
        let (client, remaining) = (Arc::clone(&client), Arc::clone(&remaining));
        let (host, path) = (host.to_owned(), path.to_owned());
        tasks.spawn(async move {
            let mut exchanges = Vec::new();
            let take = |n: usize| n.checked_sub(1);
            while remaining
                .fetch_update(Ordering::Relaxed, Ordering::Relaxed, take)
                .is_ok()
            {
                exchanges.push(client.exchange(Instant::now(), &host, &path).await);
            }
            exchanges
        });
    }
    let exchanges = tasks.join_all().await.into_iter().flatten().collect();
    History { exchanges }
}

/// Sends one request on a new connection.
pub async fn get(ingress: SocketAddr, host: &str, path: &str) -> Exchange {
    IngressClient::new(ingress, ConnectionMode::New)
        .exchange(Instant::now(), host, path)
        .await
}

/// Repeats a request until it succeeds.
pub async fn wait_until_served(ingress: SocketAddr, host: &str, path: &str) -> Result<()> {
    wait::until(&format!("{host}{path} at {ingress}"), async || {
        let exchange = get(ingress, host, path).await;
        ensure!(exchange.succeeded(), "{:?}", exchange.outcome);
        Ok(())
    })
    .await
}

/// A client of one ingress, with a pool of idle connections.
#[derive(Debug)]
struct IngressClient {
    address: SocketAddr,
    mode: ConnectionMode,
    idle: Mutex<Vec<Connection>>,
    multiplexed: Http2Client,
}

type Connection = SendRequest<Empty<Bytes>>;

impl IngressClient {
    fn new(address: SocketAddr, mode: ConnectionMode) -> IngressClient {
        IngressClient {
            address,
            mode,
            idle: Mutex::new(Vec::new()),
            multiplexed: Http2Client::default(),
        }
    }

    async fn exchange(&self, scheduled: Instant, host: &str, path: &str) -> Exchange {
        let (sent, mut resent) = (Instant::now(), false);
        let response =
            tokio::time::timeout(RESPONSE_TIMEOUT, self.send(host, path, &mut resent)).await;
        let outcome = match response {
            Ok(Ok((status, body))) => Outcome::Response { status, body },
            Ok(Err(cause)) => Outcome::Error(format!("{cause:#}")),
            Err(_) => Outcome::Error(format!("no response within {RESPONSE_TIMEOUT:?}")),
        };
        Exchange {
            scheduled,
            sent,
            took: scheduled.elapsed(),
            ingress: self.address,
            outcome,
            resent,
        }
    }

    async fn send(&self, host: &str, path: &str, resent: &mut bool) -> Result<(u16, String)> {
        // `None` for HTTP/1.1. For HTTP/2, it contains the optional TLS configuration.
        let http2_tls = match &self.mode {
            ConnectionMode::KeepAlive | ConnectionMode::New => None,
            ConnectionMode::Http2 => Some(None),
            ConnectionMode::Http2OverTls(config) => Some(Some(config)),
        };
        if let Some(tls) = http2_tls {
            let http2 = &self.multiplexed;
            return http2.send((self.address, tls), host, path, resent).await;
        }
        if let Some(connection) = self.take_idle() {
            match self.send_on(connection, host, path).await {
                // Resends, because the server closed the idle connection before it sent any byte of
                // a response.
                Err(cause) if closed_early(&cause) => *resent = true,
                other => return other,
            }
        }
        let connection = self.connect().await.context("connecting")?;
        self.send_on(connection, host, path).await
    }

    async fn send_on(
        &self,
        mut connection: Connection,
        host: &str,
        path: &str,
    ) -> Result<(u16, String)> {
        let request = Request::get(path)
            .header(header::HOST, host)
            .body(Empty::new())?;
        let response = connection.send_request(request).await.context("sending")?;
        let response = read(response).await?;
        if matches!(self.mode, ConnectionMode::KeepAlive) && connection.ready().await.is_ok() {
            self.idle
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .push(connection);
        }
        Ok(response)
    }

    fn take_idle(&self) -> Option<Connection> {
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        idle.retain(SendRequest::is_ready);
        idle.pop()
    }

    async fn connect(&self) -> Result<Connection> {
        let stream = dial(self.address).await?;
        let (sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        // Errors of the connection are reported to the pending request.
        tokio::spawn(async move { drop(connection.await) });
        Ok(sender)
    }
}

async fn read(response: Response<Incoming>) -> Result<(u16, String)> {
    let status = response.status().as_u16();
    let body = http_body_util::Limited::new(response.into_body(), BODY_LIMIT)
        .collect()
        .await
        .map_err(|e| anyhow!("reading the response: {e}"))?
        .to_bytes();
    Ok((status, String::from_utf8_lossy(&body).trim().to_owned()))
}

/// Connects and disables Nagle's algorithm.
async fn dial(address: SocketAddr) -> Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Returns whether the connection was closed or reset before a response arrived.
fn closed_early(cause: &anyhow::Error) -> bool {
    cause.downcast_ref::<hyper::Error>().is_some_and(|error| {
        error.is_canceled()
            || error.is_closed()
            || error.is_incomplete_message()
            || std::error::Error::source(error)
                .and_then(|source| source.downcast_ref::<std::io::Error>())
                .is_some_and(|io| io.kind() == std::io::ErrorKind::ConnectionReset)
    })
}
