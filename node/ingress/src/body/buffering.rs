//! Reads a request body before an upstream is chosen, so that a slow client occupies no worker
//! process of the app.
//!
//! A lack of space never fails a request: what was buffered is sent first, and the rest is
//! streamed.

mod spool;

use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body as _, Frame, SizeHint};
use http_body_util::BodyExt as _;

use self::spool::Spool;
use super::{BodyError, Progress, RequestBody};
use crate::limit::quota::{Quota, Share};
use crate::limit::{self, BufferLimits};

/// The bytes per write to disk.
const WRITE_SIZE: usize = 64 << 10;

/// The memory and disk quotas for all buffered bodies.
#[derive(Debug)]
pub(crate) struct Buffers {
    directory: PathBuf,
    memory: Quota,
    disk: Quota,
}

/// A body that is partly or fully buffered. Its parts are sent in the order of the fields.
#[derive(Debug)]
pub(crate) struct Buffered {
    /// The part that was written to disk.
    spool: Option<Spool>,
    bytes: Bytes,
    trailers: Option<HeaderMap>,
    rest: RequestBody,
    pub(crate) progress: Arc<Progress>,
    _memory: Option<Share>,
}

/// The client did not send its whole body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BufferError {
    TimedOut,
    Failed,
}

impl Buffers {
    pub(crate) fn new(directory: PathBuf, limits: BufferLimits) -> Self {
        Self {
            directory,
            memory: Quota::new(limits.memory),
            disk: Quota::new(limits.disk),
        }
    }

    /// Reads `body` to its end, or until there is no more space. `timeout` applies between two
    /// reads.
    pub(crate) async fn fill(
        &self,
        mut body: RequestBody,
        timeout: Duration,
    ) -> Result<RequestBody, BufferError> {
        let Some(progress) = body.progress() else {
            return Ok(body);
        };
        let is_large = body.size_hint().lower() > limit::MAX_BODY_IN_MEMORY;
        let (mut pending, mut memory) = (Vec::new(), self.memory.share());
        let (mut spool, mut trailers) = (None, None);
        while !progress.is_done() {
            let frame = tokio::time::timeout(timeout, body.frame()).await;
            let frame = frame.map_err(|_| BufferError::TimedOut)?.transpose();
            let data = match frame
                .map_err(|_| BufferError::Failed)?
                .map(Frame::into_data)
            {
                Some(Ok(data)) => data,
                Some(Err(frame)) => {
                    trailers = frame.into_trailers().ok();
                    break;
                }
                None => break,
            };
            if progress.is_done() && pending.is_empty() && spool.is_none() {
                return Ok(Buffered::replay(data, None, body, progress));
            }
            // Copy the data, because a small slice can keep a large read buffer alive.
            pending.extend_from_slice(&data);
            let fits = memory.grow_to(pending.capacity() as u64);
            if !progress.is_done() && (!fits || (is_large && pending.len() >= WRITE_SIZE)) {
                let spool = spool.get_or_insert_with(|| Spool::new(self.disk.share()));
                if let Err(error) = spool.append(&self.directory, &mut pending).await {
                    tracing::debug!(%error, "cannot buffer the rest of a request body");
                    break;
                }
            }
        }
        Ok(RequestBody::Buffered(Box::new(Buffered {
            spool,
            bytes: pending.into(),
            trailers,
            rest: unfinished(body, &progress),
            progress,
            _memory: Some(memory),
        })))
    }
}

/// Returns `Absent` for a body that has ended, because a body must not be polled after its end.
fn unfinished(body: RequestBody, progress: &Progress) -> RequestBody {
    match body {
        RequestBody::Streamed { .. } if progress.is_done() => RequestBody::Absent,
        body => body,
    }
}

impl Buffered {
    /// Returns `rest`, preceded by the bytes and trailers that were already read from it.
    pub(crate) fn replay(
        bytes: Bytes,
        trailers: Option<HeaderMap>,
        rest: RequestBody,
        progress: Arc<Progress>,
    ) -> RequestBody {
        RequestBody::Buffered(Box::new(Self {
            spool: None,
            bytes,
            trailers,
            rest: unfinished(rest, &progress),
            progress,
            _memory: None,
        }))
    }

    pub(crate) fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let frame = if let Some(spool) = self.spool.as_mut().filter(|spool| spool.remaining() > 0) {
            Frame::data(ready!(spool.poll_read(cx))?)
        } else if !self.bytes.is_empty() {
            Frame::data(std::mem::take(&mut self.bytes))
        } else if let Some(trailers) = self.trailers.take() {
            Frame::trailers(trailers)
        } else {
            return Pin::new(&mut self.rest).poll_frame(cx);
        };
        // `false`: this poll did not have to wait for the client.
        self.progress.record_poll(false);
        Poll::Ready(Some(Ok(frame)))
    }

    pub(crate) fn is_end_stream(&self) -> bool {
        self.remaining() == 0 && self.trailers.is_none() && self.rest.is_end_stream()
    }

    pub(crate) fn size_hint(&self) -> SizeHint {
        let rest = self.rest.size_hint().exact();
        rest.map_or_else(SizeHint::default, |rest| {
            SizeHint::with_exact(rest + self.remaining())
        })
    }

    fn remaining(&self) -> u64 {
        self.spool.as_ref().map_or(0, Spool::remaining) + self.bytes.len() as u64
    }
}
