//! A client stream that validates what it reads before hyper or h2 gets it.
//!
//! For HTTP/1.1 it checks the message framing. For HTTP/2 it detects floods with a frame budget, in
//! which frames cost credit and useful traffic earns it.

use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

use crate::body::http2_reader::Http2Counters;
use crate::clock::millis;
use crate::limit;
use crate::net::client_stream::poll_read_unbuffered;
use crate::net::write_timeout::{Deadline, PeerClosed, WriteTimeout};
use crate::protocol::frame_budget::{self, FrameBudget};
use crate::protocol::http1::request_framing::FramingValidator;
use crate::protocol::interim::{InterimQueue, InterimWriter};

/// The first bytes of an HTTP/2 connection (RFC 9113, 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    Http1,
    Http2,
}

/// Reads until the protocol is known, and returns it with the bytes read. Returns `None` if the
/// client closes before that.
pub(crate) async fn detect_protocol(
    stream: &mut (impl AsyncRead + Unpin),
) -> io::Result<Option<(Protocol, BytesMut)>> {
    let mut prefix = BytesMut::new();
    loop {
        if poll_fn(|cx| poll_read_unbuffered(stream, cx, &mut prefix)).await? == 0 {
            return Ok(None);
        }
        let known = prefix.len().min(PREFACE.len());
        if prefix[..known] != PREFACE[..known] {
            return Ok(Some((Protocol::Http1, prefix)));
        }
        if known == PREFACE.len() {
            return Ok(Some((Protocol::Http2, prefix)));
        }
    }
}

#[derive(Debug)]
pub(crate) struct ValidatingStream<S> {
    stream: WriteTimeout<S>,
    /// Returned before anything from `stream`: the bytes read during protocol detection, or the
    /// frames that are injected after a flood to make h2 close the connection.
    prefix: Bytes,
    validator: Validator,
    /// The validator has found a violation, so no more input is read from `stream`.
    rejected: bool,
    /// Writes interim (1xx) responses, such as 103 Early Hints, bypassing hyper.
    interim: InterimWriter,
    /// For a partly received request head. Most heads arrive in one read and need no timer.
    head_deadline: Deadline,
    /// Limits how long the rest of a request is discarded after an early response.
    linger_deadline: Deadline,
    started_at: Instant,
    /// The written bytes that have been credited to the frame budget.
    credited: u64,
    /// HTTP/2 frames that were read since the last `Pending`. After too many, the stream yields to
    /// other tasks.
    frames_since_yield: u32,
}

#[derive(Debug)]
enum Validator {
    Http1(FramingValidator, Arc<InterimQueue>),
    Http2(FrameBudget, Arc<Http2Counters>),
}

impl<S: AsyncRead + AsyncWrite + Unpin> ValidatingStream<S> {
    /// Wraps an HTTP/1.1 connection whose first bytes are `prefix`. Each flush sends the interim
    /// (1xx) responses in `interim`.
    pub(crate) fn http1(
        stream: WriteTimeout<S>,
        prefix: BytesMut,
        interim: Arc<InterimQueue>,
    ) -> Self {
        Self::new(
            stream,
            prefix,
            Validator::Http1(FramingValidator::default(), interim),
        )
    }

    /// Wraps an HTTP/2 connection whose first bytes are `prefix`.
    pub(crate) fn http2(
        stream: WriteTimeout<S>,
        prefix: BytesMut,
        counters: Arc<Http2Counters>,
    ) -> Self {
        let budget = FrameBudget::new(PREFACE.len(), 0);
        Self::new(stream, prefix, Validator::Http2(budget, counters))
    }

    fn new(stream: WriteTimeout<S>, prefix: BytesMut, validator: Validator) -> Self {
        Self {
            stream,
            prefix: prefix.freeze(),
            validator,
            rejected: false,
            interim: InterimWriter::default(),
            head_deadline: Deadline::default(),
            linger_deadline: Deadline::default(),
            started_at: Instant::now(),
            credited: 0,
            frames_since_yield: 0,
        }
    }

    fn read(&mut self, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        // hyper checks the size of a head only between reads, so a single read must not exceed the
        // limit.
        let space = match &self.validator {
            Validator::Http1(validator, _) => validator.head_bytes(),
            Validator::Http2(..) => None,
        };
        let space = space.map_or(usize::MAX, |read| {
            limit::MAX_HEAD_BYTES.saturating_sub(read).max(1)
        });
        if self.prefix.is_empty() {
            if into.remaining() <= space {
                return Pin::new(&mut self.stream).poll_read(cx, into);
            }
            let mut prefix = BytesMut::new();
            ready!(poll_read_unbuffered(&mut self.stream, cx, &mut prefix))?;
            self.prefix = prefix.freeze();
        }
        let step = self.prefix.len().min(into.remaining()).min(space);
        into.put_slice(&self.prefix[..step]);
        self.prefix.advance(step);
        if self.prefix.is_empty() {
            self.prefix = Bytes::new();
        }
        Poll::Ready(Ok(()))
    }

    /// Validates the bytes that were just read: those in `into` from the offset `before` on.
    fn scan(&mut self, into: &mut ReadBuf<'_>, before: usize) {
        let read = &mut into.filled_mut()[before..];
        match &mut self.validator {
            // The offending byte is replaced with NUL, which is never valid there. hyper then
            // responds with 400 or aborts the body, and closes the connection.
            Validator::Http1(validator, _) => {
                if let Err(error) = validator.scan(read) {
                    tracing::debug!(violation = %error.violation, "rejected a request with invalid framing");
                    read[error.at] = 0;
                    into.set_filled(before + error.at + 1);
                    self.prefix = Bytes::new();
                    self.rejected = true;
                }
                if !validator.in_head() {
                    self.head_deadline.reset();
                }
            }
            // After a flood, h2 gets frames that make it close the connection.
            Validator::Http2(budget, counters) => {
                let responses = counters.responses.swap(0, Ordering::Relaxed);
                budget.record_sent(
                    responses,
                    counters.body_chunks_sent.swap(0, Ordering::Relaxed),
                );
                let now_ms = millis(self.started_at.elapsed());
                let written = self.stream.written().load(Ordering::Relaxed);
                let new_bytes = written - self.credited;
                self.credited = written;
                let result = budget.scan(read, new_bytes, now_ms);
                self.frames_since_yield += budget.take_frame_count();
                if let Err(exceeded) = result {
                    tracing::debug!("closing an HTTP/2 connection because of a frame flood");
                    into.set_filled(before + exceeded.at);
                    self.prefix = frame_budget::goaway_trigger().into();
                    self.rejected = true;
                }
            }
        }
    }

    fn head_timed_out(&mut self, cx: &mut Context<'_>) -> bool {
        let in_head = match &self.validator {
            Validator::Http1(validator, _) => validator.in_head(),
            Validator::Http2(..) => false,
        };
        in_head && self.head_deadline.poll_expired(limit::HEAD_TIMEOUT, cx)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for ValidatingStream<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.rejected {
            return match this.prefix.is_empty() {
                true => Poll::Ready(Ok(())),
                false => this.read(cx, into),
            };
        }
        if this.frames_since_yield >= limit::FRAMES_PER_YIELD {
            this.frames_since_yield = 0;
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let before = into.filled().len();
        match this.read(cx, into) {
            Poll::Ready(Ok(())) => {
                if into.filled().len() > before {
                    this.scan(into, before);
                }
                // If no valid byte remains, return the injected frames in `prefix` now. An empty
                // read would signal the end of the stream.
                if this.rejected && into.filled().len() == before {
                    return this.read(cx, into);
                }
                Poll::Ready(Ok(()))
            }
            Poll::Pending if this.head_timed_out(cx) => {
                Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
            }
            other => {
                this.frames_since_yield = 0;
                other
            }
        }
    }
}

impl<S: AsyncRead + AsyncWrite + PeerClosed + Unpin> AsyncWrite for ValidatingStream<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        ready!(this.interim.poll(&mut this.stream, cx))?;
        Pin::new(&mut this.stream).poll_write(cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        // hyper flushes whenever it is woken, but does not read while it has unprocessed input. So
        // a disconnect is detected here. The check is skipped after an upgrade or CONNECT request,
        // when the input is opaque.
        let is_http =
            matches!(&this.validator, Validator::Http1(validator, _) if !validator.is_opaque());
        if is_http && this.stream.is_abandoned() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        // hyper flushes only when its own buffer is empty, so this is between two messages.
        if let Validator::Http1(_, interim) = &this.validator
            && !interim.is_empty()
        {
            this.interim.load(interim);
            cx.waker().wake_by_ref();
        }
        ready!(this.interim.poll(&mut this.stream, cx))?;
        Pin::new(&mut this.stream).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(Pin::new(&mut this.stream).poll_shutdown(cx))?;
        let unread_input = match &this.validator {
            Validator::Http1(validator, _) => this.rejected || validator.in_message(),
            Validator::Http2(..) => false,
        };
        // Check the deadline before reading. A client that never stops sending would use up tokio's
        // cooperative budget, and the timer would then never fire.
        if !unread_input || this.linger_deadline.poll_expired(limit::LINGER_TIMEOUT, cx) {
            return Poll::Ready(Ok(()));
        }
        // Lingering close: unread input would make the kernel reset the connection, and the client
        // could lose the response.
        let mut space = [const { MaybeUninit::uninit() }; 8 << 10];
        loop {
            let mut rest = ReadBuf::uninit(&mut space);
            match Pin::new(&mut this.stream).poll_read(cx, &mut rest) {
                Poll::Ready(Ok(())) if !rest.filled().is_empty() => {}
                Poll::Pending => return Poll::Pending,
                _ => return Poll::Ready(Ok(())),
            }
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        ready!(this.interim.poll(&mut this.stream, cx))?;
        Pin::new(&mut this.stream).poll_write_vectored(cx, bytes)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;

    use super::*;

    #[tokio::test]
    async fn a_flood_of_frames_yields_to_other_tasks() {
        let (mut client, mut server) = tokio::io::duplex(1 << 20);
        client.write_all(PREFACE).await.unwrap();
        // Few enough to stay within the budget.
        let ping = [0, 0, 8, 6, 0, 0, 0, 0, 0, 1, 2, 3, 4, 5, 6, 7, 8];
        client.write_all(&ping.repeat(500)).await.unwrap();
        let (protocol, prefix) = detect_protocol(&mut server).await.unwrap().unwrap();
        assert_eq!(protocol, Protocol::Http2);
        let stream = WriteTimeout::new(server, limit::SEND_TIMEOUT);
        let mut validating_stream = ValidatingStream::http2(stream, prefix, Arc::default());
        let (mut turns, mut read) = (1, 0);
        let mut buffer = [0; 10 * 17];
        while read < PREFACE.len() + 500 * ping.len() {
            let step = std::future::poll_fn(|cx| {
                let mut into = ReadBuf::new(&mut buffer);
                let polled = Pin::new(&mut validating_stream).poll_read(cx, &mut into);
                Poll::Ready(polled.map_ok(|()| into.filled().len()))
            });
            match step.await {
                Poll::Ready(step) => read += step.unwrap(),
                Poll::Pending => {
                    turns += 1;
                    // The stream yielded voluntarily, and has woken its own task.
                    tokio::task::yield_now().await;
                }
            }
        }
        assert!((6..=8).contains(&turns), "{turns} turns for 500 frames");
    }
}
