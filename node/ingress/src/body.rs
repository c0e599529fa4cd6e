//! Request bodies. Unless a body is buffered, it is read only as fast as the upstream accepts it.

pub(crate) mod buffering;
pub(crate) mod http2_reader;
pub(crate) mod whole;

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;

use self::buffering::Buffered;
use self::http2_reader::Http2BodyReader;
use crate::clock::now_ms;
use crate::net::shared_conn::RequestBodyReader;
use crate::observe::ByteCounter;
use crate::protocol::headers::filter_request_trailers;

#[derive(Debug, Default)]
pub(crate) enum RequestBody {
    #[default]
    Absent,
    Streamed {
        source: Source,
        progress: Arc<Progress>,
    },
    Buffered(Box<Buffered>),
}

/// The reader of a streamed body.
#[derive(Debug)]
pub(crate) enum Source {
    /// A request that hyper has parsed.
    Hyper(Incoming),
    /// An HTTP/2 stream that is read with `h2` directly.
    Http2(Http2BodyReader),
    /// An HTTP/1 body of known length, whose request the ingress has parsed without hyper.
    Http1(RequestBodyReader),
}

/// Why a request body could not be read to its end.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BodyError {
    #[error(transparent)]
    Hyper(#[from] hyper::Error),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the body does not match its declared length")]
    Length,
    #[error(transparent)]
    Http2(#[from] h2::Error),
    #[error("the body exceeds the environment's size limit")]
    TooLarge,
}

/// The progress of a request body, shared with the timeouts and the metrics, which do not own the
/// body.
#[derive(Debug)]
pub(crate) struct Progress {
    started_at: Instant,
    /// Milliseconds since `started_at`.
    last_activity_ms: AtomicU64,
    /// One of `OPEN`, `DONE`, `FAILED` and `TOO_LARGE`.
    state: AtomicU8,
    bytes: AtomicU64,
    /// The size limit in bytes. 0 means unlimited.
    max_bytes: AtomicU64,
    /// The last poll found no data from the client.
    waiting_for_client: AtomicBool,
}

const OPEN: u8 = 0;
const DONE: u8 = 1;
const FAILED: u8 = 2;
const TOO_LARGE: u8 = 3;

impl Default for Progress {
    fn default() -> Self {
        Self {
            started_at: Instant::now(),
            last_activity_ms: AtomicU64::new(0),
            state: AtomicU8::new(OPEN),
            bytes: AtomicU64::new(0),
            max_bytes: AtomicU64::new(0),
            waiting_for_client: AtomicBool::new(false),
        }
    }
}

impl Progress {
    pub(crate) fn is_done(&self) -> bool {
        self.state.load(Ordering::Acquire) == DONE
    }

    /// Returns whether the client aborted the body or sent an invalid one.
    pub(crate) fn has_failed(&self) -> bool {
        self.state.load(Ordering::Acquire) == FAILED
    }

    pub(crate) fn is_too_large(&self) -> bool {
        self.state.load(Ordering::Acquire) == TOO_LARGE
    }

    /// Adds received bytes. Returns false if the body exceeds its limit.
    fn add_bytes(&self, bytes: u64) -> bool {
        let sum = self.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let max_bytes = self.max_bytes.load(Ordering::Relaxed);
        max_bytes == 0 || sum <= max_bytes
    }

    pub(crate) fn waits_for_client(&self) -> bool {
        self.waiting_for_client.load(Ordering::Acquire) && !self.is_done()
    }

    /// Returns when data last arrived, or when the wait for the client began.
    pub(crate) fn last_activity(&self) -> Instant {
        self.started_at + Duration::from_millis(self.last_activity_ms.load(Ordering::Acquire))
    }

    /// Records a poll of the body. Repeated polls without data do not restart the timeout.
    pub(crate) fn record_poll(&self, is_pending: bool) {
        if !is_pending || !self.waiting_for_client.load(Ordering::Relaxed) {
            self.last_activity_ms
                .store(now_ms(self.started_at), Ordering::Release);
        }
        self.waiting_for_client.store(is_pending, Ordering::Release);
    }

    fn set_state(&self, state: u8) {
        self.state.store(state, Ordering::Release);
    }
}

impl ByteCounter for Progress {
    fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}

impl RequestBody {
    /// The body of a request that hyper has parsed.
    pub(crate) fn new(incoming: Incoming) -> Self {
        match incoming.is_end_stream() {
            true => Self::Absent,
            false => Self::streamed(Source::Hyper(incoming)),
        }
    }

    pub(crate) fn http2(stream: Http2BodyReader) -> Self {
        Self::streamed(Source::Http2(stream))
    }

    /// The body of a request that the ingress has parsed without hyper
    /// (`server::http1::fast_path`).
    pub(crate) fn http1(reader: RequestBodyReader) -> Self {
        Self::streamed(Source::Http1(reader))
    }

    fn streamed(source: Source) -> Self {
        let progress = Arc::default();
        Self::Streamed { source, progress }
    }

    /// Limits the body to `max_bytes` bytes. Returns false if it is already known to be longer.
    pub(crate) fn limit(&self, max_bytes: u64) -> bool {
        if let Self::Streamed { progress, .. } = self {
            progress.max_bytes.store(max_bytes, Ordering::Relaxed);
        }
        self.size_hint().lower() <= max_bytes
    }

    /// Returns whether this is a [`Source::Http1`] body that has already arrived in full.
    pub(crate) fn has_arrived(&self) -> bool {
        matches!(self, Self::Streamed { source: Source::Http1(reader), .. } if reader.has_arrived())
    }

    /// Returns `None` if there is no body.
    pub(crate) fn progress(&self) -> Option<Arc<Progress>> {
        match self {
            Self::Absent => None,
            Self::Streamed { progress, .. } => Some(Arc::clone(progress)),
            Self::Buffered(buffered) => Some(Arc::clone(&buffered.progress)),
        }
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let (source, progress) = match self.get_mut() {
            Self::Absent => return Poll::Ready(None),
            Self::Streamed { source, progress } => (source, progress),
            Self::Buffered(buffered) => return buffered.poll_frame(cx),
        };
        let frame = source.poll_frame(cx);
        progress.record_poll(frame.is_pending());
        let frame = ready!(frame);
        match &frame {
            Some(Ok(frame)) => {
                let bytes = frame.data_ref().map_or(0, Bytes::len);
                if !progress.add_bytes(bytes as u64) {
                    progress.set_state(TOO_LARGE);
                    return Poll::Ready(Some(Err(BodyError::TooLarge)));
                }
                // Detect the end now: hyper does not poll again after the last byte of a body with
                // a known length, or after trailers.
                let is_last = frame.is_trailers() || source.is_end_stream();
                progress.set_state(if is_last { DONE } else { OPEN });
            }
            Some(Err(_)) => progress.set_state(FAILED),
            None => progress.set_state(DONE),
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Absent => true,
            Self::Streamed { source, .. } => source.is_end_stream(),
            Self::Buffered(buffered) => buffered.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Absent => SizeHint::with_exact(0),
            Self::Streamed { source, .. } => source.size_hint(),
            Self::Buffered(buffered) => buffered.size_hint(),
        }
    }
}

impl Source {
    fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let mut frame = ready!(match self {
            Self::Hyper(incoming) => Pin::new(incoming).poll_frame(cx).map_err(BodyError::Hyper),
            Self::Http2(stream) => stream.poll_frame(cx).map_err(BodyError::Http2),
            Self::Http1(reader) if reader.remaining() == 0 => Poll::Ready(None),
            Self::Http1(reader) => {
                let chunk = ready!(reader.poll(cx));
                Poll::Ready(Some(chunk.map(Frame::data).map_err(BodyError::Io)))
            }
        });
        if let Some(Ok(frame)) = &mut frame
            && let Some(trailers) = frame.trailers_mut()
        {
            filter_request_trailers(trailers);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Hyper(incoming) => incoming.is_end_stream(),
            Self::Http2(stream) => stream.is_end_stream(),
            Self::Http1(reader) => reader.remaining() == 0,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Hyper(incoming) => incoming.size_hint(),
            Self::Http2(stream) => stream.size_hint(),
            Self::Http1(reader) => SizeHint::with_exact(reader.remaining()),
        }
    }
}
