//! Request bodies for HTTP/2 upstreams. They are sent again if the upstream refuses the stream, and
//! cancelled when the response is no longer needed.
//!
//! If a body cannot be sent at once, hyper spawns a task for it. That task can block on the
//! upstream's flow-control window, where it notices no cancellation. While it exists, neither the
//! client's nor the upstream's stream is reset. So a custom executor drops the task on
//! cancellation.

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::task::AtomicWaker;
use http::HeaderMap;
use http_body::{Body, Frame, SizeHint};
use hyper::rt::Executor;

use crate::body::buffering::Buffered;
use crate::body::{BodyError, RequestBody};
use crate::limit;
use crate::lock;

tokio::task_local! {
    /// The body that hyper polled last. The next task that hyper spawns belongs to it.
    static LAST_POLLED: Cell<Option<Upload>>;
}

/// The body of one attempt, shared by the request and hyper. `None` if there is no body.
#[derive(Clone, Debug, Default)]
pub(crate) struct Upload(Option<Arc<Shared>>);

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    cancelled: AtomicBool,
    /// Wakes the task that sends the body.
    sender: AtomicWaker,
}

#[derive(Debug)]
struct State {
    /// `None` after it was taken back for another attempt.
    body: Option<RequestBody>,
    /// A copy of the bytes and trailers that hyper has read. `None` once the body cannot be
    /// replayed.
    sent: Option<(Vec<u8>, Option<HeaderMap>)>,
}

impl Upload {
    pub(crate) fn new(body: RequestBody) -> Self {
        if matches!(body, RequestBody::Absent) {
            return Self(None);
        }
        Self(Some(Arc::new(Shared {
            state: Mutex::new(State {
                body: Some(body),
                sent: Some(Default::default()),
            }),
            cancelled: AtomicBool::new(false),
            sender: AtomicWaker::new(),
        })))
    }

    /// Returns the whole body for another attempt, unless too much of it was sent.
    pub(crate) fn rewind(&self) -> Option<RequestBody> {
        let Some(mut state) = self.state() else {
            return Some(RequestBody::Absent);
        };
        let (bytes, trailers) = state.sent.take()?;
        let body = state.body.take()?;
        let progress = body.progress()?;
        Some(Buffered::replay(bytes.into(), trailers, body, progress))
    }

    /// Frees the copy that [`Self::rewind`] needs, because the upstream has accepted the request.
    pub(crate) fn commit(&self) {
        if let Some(mut state) = self.state() {
            state.sent = None;
        }
    }

    /// Ends the task that sends the body.
    pub(crate) fn cancel(&self) {
        if let Some(shared) = &self.0 {
            shared.cancelled.store(true, Ordering::SeqCst);
            shared.sender.wake();
        }
    }

    fn is_cancelled(&self, cx: &Context<'_>) -> bool {
        self.0.as_ref().is_some_and(|shared| {
            shared.sender.register(cx.waker());
            shared.cancelled.load(Ordering::SeqCst)
        })
    }

    fn state(&self) -> Option<MutexGuard<'_, State>> {
        Some(lock(&self.0.as_ref()?.state))
    }
}

impl State {
    fn record(&mut self, frame: &Result<Frame<Bytes>, BodyError>) {
        let Some((bytes, trailers)) = &mut self.sent else {
            return;
        };
        match frame.as_ref().map(|frame| (frame.data_ref(), frame)) {
            Ok((Some(data), _)) if bytes.len() + data.len() <= limit::MAX_REPLAYED_BODY => {
                bytes.extend_from_slice(data);
            }
            Ok((None, frame)) => *trailers = frame.trailers_ref().cloned(),
            _ => self.sent = None,
        }
    }
}

impl Body for Upload {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let Some(mut state) = self.state() else {
            return Poll::Ready(None);
        };
        // The task-local exists only in a connection's task, and is not needed elsewhere.
        let _ = LAST_POLLED.try_with(|last_polled| last_polled.set(Some(Self::clone(&self))));
        let Some(body) = &mut state.body else {
            let taken = io::Error::from(io::ErrorKind::ConnectionAborted);
            return Poll::Ready(Some(Err(taken.into())));
        };
        let frame = ready!(Pin::new(body).poll_frame(cx));
        Poll::Ready(frame.inspect(|frame| state.record(frame)))
    }

    fn is_end_stream(&self) -> bool {
        self.state()
            .is_none_or(|state| state.body.as_ref().is_some_and(Body::is_end_stream))
    }

    fn size_hint(&self) -> SizeHint {
        match self.state() {
            None => SizeHint::with_exact(0),
            Some(state) => state.body.as_ref().map(Body::size_hint).unwrap_or_default(),
        }
    }
}

/// Spawns hyper's tasks for an upstream connection, and makes the upload tasks cancellable.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UploadExecutor;

impl UploadExecutor {
    /// Runs a connection that uses this executor.
    pub(crate) async fn scope<T>(connection: impl Future<Output = T>) -> T {
        LAST_POLLED.scope(Cell::new(None), connection).await
    }
}

impl<F> Executor<F> for UploadExecutor
where
    F: Future + Send + 'static,
    F::Output: Send,
{
    fn execute(&self, work: F) {
        let Some(upload) = LAST_POLLED.try_with(Cell::take).ok().flatten() else {
            tokio::spawn(work);
            return;
        };
        tokio::spawn(async move {
            let mut work = std::pin::pin!(work);
            poll_fn(|cx| match upload.is_cancelled(cx) {
                true => Poll::Ready(()),
                false => work.as_mut().poll(cx).map(drop),
            })
            .await;
        });
    }
}
