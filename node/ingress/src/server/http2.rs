//! HTTP/2 connections of clients, served with h2 directly (docs/adr/0015).

mod stream;
mod window;
mod write_coalescer;

use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use h2::server::Builder;
use h2::{Ping, PingPong, Reason};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use self::window::Window;
use self::write_coalescer::{WriteCoalescer, coalesce};
use super::connection_driver::drive;
use super::context::ConnectionContext;
use super::validating_stream::ValidatingStream;
use crate::body::http2_reader::Http2Counters;
use crate::clock;
use crate::lifecycle::Phase;
use crate::limit;
use crate::net::client_stream::ClientStream;
use crate::net::write_timeout::WriteTimeout;

type Io = WriteCoalescer<ValidatingStream<ClientStream>>;
type Connection = h2::server::Connection<Io, Bytes>;

/// Serves a connection to its end. `first` contains the bytes that were already read.
pub(crate) async fn serve(
    stream: WriteTimeout<ClientStream>,
    first: BytesMut,
    context: &Arc<ConnectionContext>,
    phase: watch::Receiver<Phase>,
) -> io::Result<()> {
    let counters = Arc::new(Http2Counters::default());
    let (io, flush_handle) = coalesce(ValidatingStream::http2(
        stream,
        first,
        Arc::clone(&counters),
    ));
    let connection = std::pin::pin!(accept_streams(io, context, &counters));
    let activity = &context.activity;
    let connection = std::pin::pin!(flush_handle.flush_after_polls(connection, activity));
    let serve_to_end = drive(
        connection,
        |_| activity.close(),
        Phase::Draining,
        activity,
        phase,
    );
    serve_to_end
        .await
        .unwrap_or(Ok(()))
        .map_err(io::Error::other)
}

async fn accept_streams(
    io: Io,
    context: &Arc<ConnectionContext>,
    counters: &Arc<Http2Counters>,
) -> Result<(), h2::Error> {
    let mut connection: Connection = builder().handshake(io).await?;
    let mut window = Window::new(context.proxy.http2_window_quota.share(), clock::now());
    let mut keepalive = Keepalive {
        pings: connection.ping_pong(),
        outstanding: false,
        received: 0,
    };
    let mut ticks = interval_at(Instant::now() + limit::PING_INTERVAL, limit::PING_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut closing = false;
    poll_fn(|cx| {
        let uploaded = counters.uploaded.load(Ordering::Relaxed);
        let mut close = context.activity.is_closing();
        while ticks.poll_tick(cx).is_ready() {
            if !keepalive.tick(counters.frames_received.load(Ordering::Relaxed), cx) {
                connection.abrupt_shutdown(Reason::NO_ERROR);
            }
            // An enlarged receive window uses a quota that all connections share, and only closing
            // the connection returns it. So close if the client no longer uploads.
            close |= window.is_unused(uploaded);
        }
        if close && !std::mem::replace(&mut closing, true) {
            connection.graceful_shutdown();
        }
        // Setting the size fails until the client has acknowledged the previous SETTINGS frame.
        if let Some(size) = window.next_size(uploaded, clock::now())
            && connection.set_initial_window_size(size).is_ok()
        {
            connection.set_target_window_size(window.grow());
        }
        while let Some(accepted) = ready!(connection.poll_accept(cx)) {
            let (request, respond) = accepted?;
            counters.frames_received.fetch_add(1, Ordering::Relaxed);
            let (context, counters) = (Arc::clone(context), Arc::clone(counters));
            // Boxed, because the runtime copies a task's future several times.
            tokio::spawn(Box::pin(stream::serve(request, respond, context, counters)));
        }
        Poll::Ready(Ok(()))
    })
    .await
}

fn builder() -> Builder {
    let mut builder = Builder::new();
    builder
        .max_concurrent_streams(limit::MAX_STREAMS)
        .initial_window_size(limit::STREAM_WINDOW)
        .initial_connection_window_size(limit::CONNECTION_WINDOW)
        .max_send_buffer_size(limit::STREAM_WINDOW as usize)
        .max_header_list_size(limit::MAX_HEAD_BYTES as u32)
        .max_pending_accept_reset_streams(limit::MAX_PENDING_RESETS)
        .max_local_error_reset_streams(Some(limit::MAX_LOCAL_RESETS));
    builder
}

/// Pings an idle client.
struct Keepalive {
    pings: Option<PingPong>,
    outstanding: bool,
    /// [`Http2Counters::frames_received`] at the previous tick.
    received: u64,
}

impl Keepalive {
    /// Sends a ping if the client has sent nothing since the previous tick. Returns false instead
    /// if the previous ping is still unanswered, or if the ping cannot be sent.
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
