//! Reads the request body of an HTTP/2 stream.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use h2::RecvStream;
use http_body::{Frame, SizeHint};

/// Only DATA frames of at least this size make the receive window grow. A large window full of
/// small frames would exceed h2's limit on queued frames, which closes the connection.
const LARGE_FRAME: usize = 1 << 10;

/// Counters for all streams of one connection. The flood detection (`ValidatingStream`) resets
/// `responses` and `body_chunks_sent` when it reads them.
#[derive(Debug, Default)]
pub(crate) struct Http2Counters {
    /// Response heads sent.
    pub(crate) responses: AtomicU64,
    /// Response body chunks sent, regardless of how many frames each was split into.
    pub(crate) body_chunks_sent: AtomicU64,
    /// Requests and DATA frames received.
    pub(crate) frames_received: AtomicU64,
    /// Bytes of request bodies that were read in frames of at least `LARGE_FRAME` bytes.
    pub(crate) uploaded: AtomicU64,
}

#[derive(Debug)]
pub(crate) struct Http2BodyReader {
    stream: RecvStream,
    /// The unread bytes according to `content-length`, which h2 enforces.
    remaining: Option<u64>,
    counters: Arc<Http2Counters>,
}

impl Http2BodyReader {
    /// `remaining` is the value of `content-length`.
    pub(crate) fn new(
        stream: RecvStream,
        remaining: Option<u64>,
        counters: Arc<Http2Counters>,
    ) -> Self {
        Self {
            stream,
            remaining,
            counters,
        }
    }

    pub(crate) fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
        let Some(data) = ready!(self.stream.poll_data(cx)?) else {
            let trailers = ready!(self.stream.poll_trailers(cx))?;
            return Poll::Ready(trailers.map(|trailers| Ok(Frame::trailers(trailers))));
        };
        let length = data.len() as u64;
        self.remaining = self
            .remaining
            .map(|remaining| remaining.saturating_sub(length));
        self.counters
            .frames_received
            .fetch_add(1, Ordering::Relaxed);
        if data.len() >= LARGE_FRAME {
            self.counters.uploaded.fetch_add(length, Ordering::Relaxed);
        }
        self.stream.flow_control().release_capacity(data.len())?;
        Poll::Ready(Some(Ok(Frame::data(data))))
    }

    pub(crate) fn is_end_stream(&self) -> bool {
        self.stream.is_end_stream()
    }

    pub(crate) fn size_hint(&self) -> SizeHint {
        self.remaining.map(SizeHint::with_exact).unwrap_or_default()
    }
}
