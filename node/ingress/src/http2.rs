//! HTTP/2 connections of clients, served with h2 directly (docs/adr/0015).

mod stream;
mod window;

use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use h2::server::Builder;
use h2::{Ping, PingPong, Reason};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval_at};

pub(super) use self::stream::StreamBody;
use self::window::Window;
use super::caller::Caller;
use super::clock;
use super::driven::Driven;
use super::gathered::{Gathered, Rounds, gather};
use super::guarded::Guarded;
use super::lifecycle::Phase;
use super::limits;
use super::patient::Patient;
use super::stream::Stream;

type Io = Gathered<Guarded<Stream>>;
type Connection = h2::server::Connection<Io, Bytes>;

/// Counters of the streams of one connection. `Guarded` resets the first two when it reads them.
#[derive(Debug, Default)]
pub(super) struct Traffic {
    /// Response heads sent.
    pub(super) responses: AtomicU64,
    /// Pieces of response bodies sent, however many frames the client's window made of each.
    pub(super) pieces: AtomicU64,
    /// Requests and DATA frames received.
    received: AtomicU64,
    /// Bytes of request bodies that came in large frames and were passed on.
    uploaded: AtomicU64,
}

/// Serves a connection that has begun with `first`, to its end.
pub(super) async fn serve(
    stream: Patient<Stream>,
    first: BytesMut,
    caller: &Arc<Caller>,
    phase: watch::Receiver<Phase>,
) -> io::Result<()> {
    let traffic = Arc::new(Traffic::default());
    let (io, outlet) = gather(Guarded::http2(stream, first, Arc::clone(&traffic)));
    let connection = std::pin::pin!(accept_streams(io, caller, &traffic));
    let rounds = std::pin::pin!(Rounds::new(connection, outlet, &caller.activity));
    let driven = Driven::new(rounds, |_| caller.activity.close());
    let ended = driven.drive(Phase::Closing, &caller.activity, phase);
    ended.await.unwrap_or(Ok(())).map_err(io::Error::other)
}

async fn accept_streams(
    io: Io,
    caller: &Arc<Caller>,
    traffic: &Arc<Traffic>,
) -> Result<(), h2::Error> {
    let mut connection: Connection = builder().handshake(io).await?;
    let mut window = Window::new(caller.proxy.windows.share(), clock::now());
    let mut keepalive = Keepalive {
        pings: connection.ping_pong(),
        outstanding: false,
        received: 0,
    };
    let mut ticks = interval_at(Instant::now() + limits::PING, limits::PING);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut closing = false;
    poll_fn(|cx| {
        let uploaded = traffic.uploaded.load(Ordering::Relaxed);
        let mut close = caller.activity.is_closing();
        while ticks.poll_tick(cx).is_ready() {
            if !keepalive.tick(traffic.received.load(Ordering::Relaxed), cx) {
                connection.abrupt_shutdown(Reason::NO_ERROR);
            }
            close |= window.is_unused(uploaded);
        }
        if close && !std::mem::replace(&mut closing, true) {
            connection.graceful_shutdown();
        }
        // This fails while the client has not acknowledged the previous SETTINGS frame.
        if let Some(size) = window.wanted(uploaded, clock::now())
            && connection.set_initial_window_size(size).is_ok()
        {
            connection.set_target_window_size(window.grow());
        }
        while let Some(accepted) = ready!(connection.poll_accept(cx)) {
            let (request, respond) = accepted?;
            traffic.received.fetch_add(1, Ordering::Relaxed);
            let (caller, traffic) = (Arc::clone(caller), Arc::clone(traffic));
            // Boxed, because the runtime copies a task's future several times.
            tokio::spawn(Box::pin(stream::serve(request, respond, caller, traffic)));
        }
        Poll::Ready(Ok(()))
    })
    .await
}

fn builder() -> Builder {
    let mut builder = Builder::new();
    builder
        .max_concurrent_streams(limits::STREAMS)
        .initial_window_size(limits::STREAM_WINDOW)
        .initial_connection_window_size(limits::CONNECTION_WINDOW)
        .max_send_buffer_size(limits::STREAM_WINDOW as usize)
        .max_header_list_size(limits::HEAD_BYTES as u32)
        .max_pending_accept_reset_streams(limits::PENDING_RESETS)
        .max_local_error_reset_streams(Some(limits::LOCAL_RESETS));
    builder
}

/// Pings a client that sends nothing.
struct Keepalive {
    pings: Option<PingPong>,
    outstanding: bool,
    /// [`Traffic::received`] at the previous tick.
    received: u64,
}

impl Keepalive {
    /// Returns false if the client has neither sent anything nor answered a ping since the previous tick.
    fn tick(&mut self, received: u64, cx: &mut Context<'_>) -> bool {
        let Some(pings) = &mut self.pings else {
            return true;
        };
        self.outstanding = self.outstanding && pings.poll_pong(cx).is_pending();
        if std::mem::replace(&mut self.received, received) != received {
            return true;
        }
        !std::mem::replace(&mut self.outstanding, true) && pings.send_ping(Ping::opaque()).is_ok()
    }
}
