//! Bodies on their way through. Unless a request is buffered, what one side has not taken stops the other.

pub(crate) mod buffering;
pub(crate) mod http2_reader;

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
use crate::protocol::headers::trailers_to_upstream;

/// A request body on its way to a frontend.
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

/// Where a request's body comes from.
#[derive(Debug)]
pub(crate) enum Source {
    Hyper(Incoming),
    /// A stream of HTTP/2.
    Http2(Http2BodyReader),
    Http1(RequestBodyReader),
}

/// A request's body came to no proper end.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BodyError {
    #[error(transparent)]
    Hyper(#[from] hyper::Error),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("its length is not what was said")]
    Length,
    #[error(transparent)]
    Http2(#[from] h2::Error),
    #[error("it is longer than its environment allows")]
    TooLarge,
}

/// How far a request body has come, seen by who does not hold it.
#[derive(Debug)]
pub(crate) struct Progress {
    started_at: Instant,
    /// See [`Progress::moved`]; in milliseconds since then.
    last_activity_ms: AtomicU64,
    stage: AtomicU8,
    bytes: AtomicU64,
    /// The most that there may be; 0: any number.
    max: AtomicU64,
    /// The frontend's side has asked for more than the client has sent.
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
            stage: AtomicU8::new(OPEN),
            bytes: AtomicU64::new(0),
            max: AtomicU64::new(0),
            waiting_for_client: AtomicBool::new(false),
        }
    }
}

impl Progress {
    pub(crate) fn is_done(&self) -> bool {
        self.stage.load(Ordering::Acquire) == DONE
    }

    /// The client broke it off, or it was no proper body.
    pub(crate) fn has_failed(&self) -> bool {
        self.stage.load(Ordering::Acquire) == FAILED
    }

    /// There was more of it than may be.
    pub(crate) fn is_too_large(&self) -> bool {
        self.stage.load(Ordering::Acquire) == TOO_LARGE
    }

    /// Counts what has come; false once it is too much.
    fn count(&self, bytes: u64) -> bool {
        let sum = self.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let max = self.max.load(Ordering::Relaxed);
        max == 0 || sum <= max
    }

    /// Whether it is the client for whom everybody waits.
    pub(crate) fn waits_for_client(&self) -> bool {
        self.waiting_for_client.load(Ordering::Acquire) && !self.is_done()
    }

    /// When something of it moved last, or its turn came.
    pub(crate) fn last_activity(&self) -> Instant {
        self.started_at + Duration::from_millis(self.last_activity_ms.load(Ordering::Acquire))
    }

    /// Records a poll of the body. Time runs from when something moved, and from when the client was first
    /// waited for.
    pub(crate) fn record_poll(&self, waits: bool) {
        if !waits || !self.waiting_for_client.load(Ordering::Relaxed) {
            self.last_activity_ms
                .store(now_ms(self.started_at), Ordering::Release);
        }
        self.waiting_for_client.store(waits, Ordering::Release);
    }

    fn set(&self, stage: u8) {
        self.stage.store(stage, Ordering::Release);
    }
}

impl ByteCounter for Progress {
    fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}

impl RequestBody {
    /// That of a request which the engine has read.
    pub(crate) fn new(incoming: Incoming) -> Self {
        match incoming.is_end_stream() {
            true => Self::Absent,
            false => Self::streamed(Source::Hyper(incoming)),
        }
    }

    /// That of an HTTP/2 stream.
    pub(crate) fn http2(stream: Http2BodyReader) -> Self {
        Self::streamed(Source::Http2(stream))
    }

    /// One that is read from a client's connection.
    pub(crate) fn http1(reader: RequestBodyReader) -> Self {
        Self::streamed(Source::Http1(reader))
    }

    fn streamed(source: Source) -> Self {
        let progress = Arc::default();
        Self::Streamed { source, progress }
    }

    /// Lets no more than so many bytes pass. False when it is known to be longer.
    pub(crate) fn limit(&self, max: u64) -> bool {
        if let Self::Streamed { progress, .. } = self {
            progress.max.store(max, Ordering::Relaxed);
        }
        self.size_hint().lower() <= max
    }

    /// Whether all of it is known to be in memory already.
    pub(crate) fn has_arrived(&self) -> bool {
        matches!(self, Self::Streamed { source: Source::Http1(reader), .. } if reader.has_arrived())
    }

    /// The eye on it.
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
                if !progress.count(bytes as u64) {
                    progress.set(TOO_LARGE);
                    return Poll::Ready(Some(Err(BodyError::TooLarge)));
                }
                // With a known length the engine does not ask again after the last byte, and nothing follows
                // trailers.
                let last = frame.is_trailers() || source.is_end_stream();
                progress.set(if last { DONE } else { OPEN });
            }
            Some(Err(_)) => progress.set(FAILED),
            None => progress.set(DONE),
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
                let piece = ready!(reader.poll(cx));
                Poll::Ready(Some(piece.map(Frame::data).map_err(BodyError::Io)))
            }
        });
        if let Some(Ok(frame)) = &mut frame
            && let Some(trailers) = frame.trailers_mut()
        {
            trailers_to_upstream(trailers);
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
