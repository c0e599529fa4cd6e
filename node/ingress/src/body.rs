//! Bodies on their way through. Unless a request is buffered, what one side has not taken stops the other.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;

use super::buffering::Buffered;
use super::headers::trailers_to_frontend;
use super::http1::{Broken, Owed};
use super::http2::StreamBody;
use super::observe::{Account, Meter};
use super::proxy::now_ms;
use super::upstream::Exchange;

/// A request body on its way to a frontend.
#[derive(Debug, Default)]
pub(super) enum RequestBody {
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
pub(super) enum Source {
    Engine(Incoming),
    /// A stream of HTTP/2.
    Stream(StreamBody),
    Direct(Owed),
}

/// A request's body came to no proper end.
#[derive(Debug, thiserror::Error)]
pub(super) enum BodyError {
    #[error(transparent)]
    Engine(#[from] hyper::Error),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("its length is not what was said")]
    Length,
    #[error(transparent)]
    Stream(#[from] h2::Error),
    #[error("it is longer than its environment allows")]
    TooLarge,
}

/// How far a request body has come, seen by who does not hold it.
#[derive(Debug)]
pub(super) struct Progress {
    begun: Instant,
    /// See [`Progress::moved`]; in milliseconds since then.
    moved_ms: AtomicU64,
    stage: AtomicU8,
    bytes: AtomicU64,
    /// The most that there may be; 0: any number.
    most: AtomicU64,
    /// The frontend's side has asked for more than the client has sent.
    wanted: AtomicBool,
}

const OPEN: u8 = 0;
const DONE: u8 = 1;
const FAILED: u8 = 2;
const TOO_LARGE: u8 = 3;

impl Default for Progress {
    fn default() -> Self {
        Self {
            begun: Instant::now(),
            moved_ms: AtomicU64::new(0),
            stage: AtomicU8::new(OPEN),
            bytes: AtomicU64::new(0),
            most: AtomicU64::new(0),
            wanted: AtomicBool::new(false),
        }
    }
}

impl Progress {
    pub(super) fn is_done(&self) -> bool {
        self.stage.load(Ordering::Acquire) == DONE
    }

    /// The client broke it off, or it was no proper body.
    pub(super) fn has_failed(&self) -> bool {
        self.stage.load(Ordering::Acquire) == FAILED
    }

    /// There was more of it than may be.
    pub(super) fn is_too_large(&self) -> bool {
        self.stage.load(Ordering::Acquire) == TOO_LARGE
    }

    /// Counts what has come; false once it is too much.
    fn count(&self, bytes: u64) -> bool {
        let sum = self.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let most = self.most.load(Ordering::Relaxed);
        most == 0 || sum <= most
    }

    /// Whether it is the client for whom everybody waits.
    pub(super) fn waits_for_client(&self) -> bool {
        self.wanted.load(Ordering::Acquire) && !self.is_done()
    }

    /// When something of it moved last, or its turn came.
    pub(super) fn moved(&self) -> Instant {
        self.begun + Duration::from_millis(self.moved_ms.load(Ordering::Acquire))
    }

    /// Records a poll of the body. Time runs from when something moved, and from when the client was first
    /// waited for.
    pub(super) fn note(&self, waits: bool) {
        if !waits || !self.wanted.load(Ordering::Relaxed) {
            self.moved_ms.store(now_ms(self.begun), Ordering::Release);
        }
        self.wanted.store(waits, Ordering::Release);
    }

    fn set(&self, stage: u8) {
        self.stage.store(stage, Ordering::Release);
    }
}

impl Meter for Progress {
    fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}

impl RequestBody {
    /// That of a request which the engine has read.
    pub(super) fn new(incoming: Incoming) -> Self {
        match incoming.is_end_stream() {
            true => Self::Absent,
            false => Self::streamed(Source::Engine(incoming)),
        }
    }

    /// That of an HTTP/2 stream.
    pub(super) fn http2(stream: StreamBody) -> Self {
        Self::streamed(Source::Stream(stream))
    }

    /// One that is read from a client's connection.
    pub(super) fn owed(owed: Owed) -> Self {
        Self::streamed(Source::Direct(owed))
    }

    fn streamed(source: Source) -> Self {
        let progress = Arc::default();
        Self::Streamed { source, progress }
    }

    /// Lets no more than so many bytes pass. False when it is known to be longer.
    pub(super) fn limit(&self, most: u64) -> bool {
        if let Self::Streamed { progress, .. } = self {
            progress.most.store(most, Ordering::Relaxed);
        }
        self.size_hint().lower() <= most
    }

    /// Whether all of it is known to be in memory already.
    pub(super) fn has_arrived(&self) -> bool {
        matches!(self, Self::Streamed { source: Source::Direct(owed), .. } if owed.has_arrived())
    }

    /// The eye on it.
    pub(super) fn progress(&self) -> Option<Arc<Progress>> {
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
        progress.note(frame.is_pending());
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
            Self::Engine(incoming) => Pin::new(incoming).poll_frame(cx).map_err(BodyError::Engine),
            Self::Stream(stream) => stream.poll_frame(cx).map_err(BodyError::Stream),
            Self::Direct(owed) if owed.left() == 0 => Poll::Ready(None),
            Self::Direct(owed) => {
                let piece = ready!(owed.poll(cx));
                Poll::Ready(Some(piece.map(Frame::data).map_err(BodyError::Io)))
            }
        });
        if let Some(Ok(frame)) = &mut frame
            && let Some(trailers) = frame.trailers_mut()
        {
            trailers_to_frontend(trailers);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Engine(incoming) => incoming.is_end_stream(),
            Self::Stream(stream) => stream.is_end_stream(),
            Self::Direct(owed) => owed.left() == 0,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Engine(incoming) => incoming.size_hint(),
            Self::Stream(stream) => stream.size_hint(),
            Self::Direct(owed) => SizeHint::with_exact(owed.left()),
        }
    }
}

/// A response body on its way to a client.
#[derive(Debug)]
pub(super) enum ResponseBody {
    /// Ours, and whole.
    Page(Option<Bytes>),
    /// A frontend's. Holds the exchange: as long as bytes may come, the frontend is busy.
    Streamed {
        /// None when it is over.
        exchange: Option<Box<Exchange>>,
        ended: bool,
    },
}

impl ResponseBody {
    pub(super) fn page(text: String) -> Self {
        Self::Page((!text.is_empty()).then(|| Bytes::from(text)))
    }

    pub(super) fn streamed(exchange: Box<Exchange>) -> Self {
        Self::Streamed {
            exchange: Some(exchange),
            ended: false,
        }
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = Broken;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Broken>>> {
        match self.get_mut() {
            Self::Page(bytes) => Poll::Ready(bytes.take().map(|bytes| Ok(Frame::data(bytes)))),
            Self::Streamed { exchange, ended } => {
                let Some(exchange) = exchange else {
                    return Poll::Ready(None);
                };
                let frame = ready!(exchange.poll_frame(cx));
                *ended = frame.is_none();
                Poll::Ready(frame)
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Page(bytes) => bytes.is_none(),
            Self::Streamed { exchange, .. } => exchange
                .as_ref()
                .is_none_or(|exchange| exchange.is_end_stream()),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Page(bytes) => SizeHint::with_exact(bytes.as_ref().map_or(0, Bytes::len) as u64),
            Self::Streamed { exchange, .. } => exchange
                .as_ref()
                .map_or_else(|| SizeHint::with_exact(0), |exchange| exchange.size_hint()),
        }
    }
}

/// A body, its account, and what is to be kept for as long as it lives.
#[derive(Debug)]
pub(super) struct Held<T> {
    body: ResponseBody,
    account: Account,
    _held: T,
}

impl<T> Held<T> {
    pub(super) fn new(body: ResponseBody, account: Account, held: T) -> Self {
        Self {
            body,
            account,
            _held: held,
        }
    }

    /// Records that the client did not get the last piece that was taken.
    pub(super) fn abandon(&mut self) {
        drop(self.account.take());
    }
}

impl<T> Drop for Held<T> {
    fn drop(&mut self) {
        // With a known length nobody asks again after the last byte, and HTTP/2 may say the end behind it.
        let over = self.body.is_end_stream() || self.body.size_hint().exact() == Some(0);
        if over {
            self.account.ended();
        }
    }
}

impl<T: Unpin> Body for Held<T> {
    type Data = Bytes;
    type Error = Broken;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Broken>>> {
        let this = self.get_mut();
        let frame = ready!(Pin::new(&mut this.body).poll_frame(cx));
        match &frame {
            Some(Ok(frame)) => this
                .account
                .sent(frame.data_ref().map_or(0, Bytes::len) as u64),
            Some(Err(_)) => this.account.broken(),
            None => this.account.ended(),
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    /// Asked for before the first piece.
    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for ResponseBody {
    fn drop(&mut self) {
        let Self::Streamed { exchange, ended } = self else {
            return;
        };
        if let Some(exchange) = exchange.take()
            && (*ended || exchange.is_end_stream())
        {
            exchange.complete();
        }
    }
}
