//! A client's connection with a scanner before it.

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

use super::frames::{self, Frames};
use super::http2::Traffic;
use super::interim::{Interim, InterimWriter};
use super::limits;
use super::patient::{Deadline, HangsUp, Patient};
use super::stream::poll_read_fitting;
use super::strict::Scanner;

/// What a client begins with when it speaks HTTP/2 without having asked (RFC 9113, 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// What a connection speaks, told by its first bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    Http1,
    Http2,
}

/// Reads until the protocol is clear. None when the client said nothing and left.
pub(super) async fn greeting(
    stream: &mut (impl AsyncRead + Unpin),
) -> io::Result<Option<(Protocol, BytesMut)>> {
    let mut first = BytesMut::new();
    loop {
        if poll_fn(|cx| poll_read_fitting(stream, cx, &mut first)).await? == 0 {
            return Ok(None);
        }
        let known = first.len().min(PREFACE.len());
        if first[..known] != PREFACE[..known] {
            return Ok(Some((Protocol::Http1, first)));
        }
        if known == PREFACE.len() {
            return Ok(Some((Protocol::Http2, first)));
        }
    }
}

/// A connection whose first bytes were read.
#[derive(Debug)]
pub(super) struct Guarded<S> {
    stream: Patient<S>,
    /// To be read before anything else: what was read while finding out the protocol, or what the
    /// engine is told in place of what was objected to.
    first: Bytes,
    scanner: Eye,
    objected: bool,
    interim: InterimWriter,
    /// When a head that has begun must be whole. Most heads come in one read and need none.
    head_until: Deadline,
    /// Until when the rest of a request that was answered early is taken.
    farewell: Deadline,
    begun: Instant,
    /// Of what was written, what the scanner has heard of.
    told: u64,
    /// Frames of HTTP/2 that the engine was given since it last had to wait.
    turn: u32,
}

#[derive(Debug)]
enum Eye {
    Http1(Scanner, Arc<Interim>),
    Http2(Frames, Arc<Traffic>),
}

impl<S: AsyncRead + AsyncWrite + Unpin> Guarded<S> {
    /// An HTTP/1.1 connection that has begun with `first`. It sends `interim` whenever it is flushed.
    pub(super) fn http1(stream: Patient<S>, first: BytesMut, interim: Arc<Interim>) -> Self {
        Self::new(stream, first, Eye::Http1(Scanner::default(), interim))
    }

    /// An HTTP/2 connection that has begun with `first`.
    pub(super) fn http2(stream: Patient<S>, first: BytesMut, traffic: Arc<Traffic>) -> Self {
        let frames = Frames::new(PREFACE.len(), 0);
        Self::new(stream, first, Eye::Http2(frames, traffic))
    }

    fn new(stream: Patient<S>, first: BytesMut, scanner: Eye) -> Self {
        Self {
            stream,
            first: first.freeze(),
            scanner,
            objected: false,
            interim: InterimWriter::default(),
            head_until: Deadline::default(),
            farewell: Deadline::default(),
            begun: Instant::now(),
            told: 0,
            turn: 0,
        }
    }

    fn read(&mut self, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        // The engine looks how long a head is between two reads, and would let through what comes in one.
        let room = match &self.scanner {
            Eye::Http1(scanner, _) => scanner.head_bytes(),
            Eye::Http2(..) => None,
        };
        let room = room.map_or(usize::MAX, |read| {
            limits::HEAD_BYTES.saturating_sub(read).max(1)
        });
        if self.first.is_empty() {
            if into.remaining() <= room {
                return Pin::new(&mut self.stream).poll_read(cx, into);
            }
            let mut first = BytesMut::new();
            ready!(poll_read_fitting(&mut self.stream, cx, &mut first))?;
            self.first = first.freeze();
        }
        let step = self.first.len().min(into.remaining()).min(room);
        into.put_slice(&self.first[..step]);
        self.first.advance(step);
        if self.first.is_empty() {
            self.first = Bytes::new();
        }
        Poll::Ready(Ok(()))
    }

    /// Shows what was read to the scanner.
    fn scan(&mut self, into: &mut ReadBuf<'_>, before: usize) {
        let read = &mut into.filled_mut()[before..];
        match &mut self.scanner {
            // What it objects to is replaced by a NUL, which is part of no request: the engine
            // answers 400, or breaks the body off, and closes.
            Eye::Http1(scanner, _) => {
                if let Err(objection) = scanner.scan(read) {
                    tracing::debug!(fault = %objection.fault, "refused a request");
                    read[objection.at] = 0;
                    into.set_filled(before + objection.at + 1);
                    self.first = Bytes::new();
                    self.objected = true;
                }
                if !scanner.within_head() {
                    self.head_until.lift();
                }
            }
            // From there the engine hears of frames that make it end the connection.
            Eye::Http2(frames, traffic) => {
                let responses = traffic.responses.swap(0, Ordering::Relaxed);
                frames.sent(responses, traffic.pieces.swap(0, Ordering::Relaxed));
                let now_ms = u64::try_from(self.begun.elapsed().as_millis()).unwrap_or(u64::MAX);
                let written = self.stream.written().load(Ordering::Relaxed);
                let news = written - self.told;
                self.told = written;
                let verdict = frames.scan(read, news, now_ms);
                self.turn += frames.take_begun();
                if let Err(too_much) = verdict {
                    tracing::debug!("a client keeps us busy without asking for anything");
                    into.set_filled(before + too_much.at);
                    self.first = frames::calming().into();
                    self.objected = true;
                }
            }
        }
    }

    fn head_timed_out(&mut self, cx: &mut Context<'_>) -> bool {
        let within_head = match &self.scanner {
            Eye::Http1(scanner, _) => scanner.within_head(),
            Eye::Http2(..) => false,
        };
        within_head && self.head_until.passed(limits::HEAD_TIME, cx)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Guarded<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.objected {
            return match this.first.is_empty() {
                true => Poll::Ready(Ok(())),
                false => this.read(cx, into),
            };
        }
        if this.turn >= limits::FRAMES_A_TURN {
            this.turn = 0;
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let before = into.filled().len();
        match this.read(cx, into) {
            Poll::Ready(Ok(())) => {
                if into.filled().len() > before {
                    this.scan(into, before);
                }
                // Nothing read would mean the end, and there is something to be said first.
                if this.objected && into.filled().len() == before {
                    return this.read(cx, into);
                }
                Poll::Ready(Ok(()))
            }
            Poll::Pending if this.head_timed_out(cx) => {
                Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
            }
            other => {
                this.turn = 0;
                other
            }
        }
    }
}

impl<S: AsyncRead + AsyncWrite + HangsUp + Unpin> AsyncWrite for Guarded<S> {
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
        // The engine asks for this whenever it is woken, and reads no further while it has something to read.
        let serves = matches!(&this.scanner, Eye::Http1(scanner, _) if !scanner.is_opaque());
        if serves && this.stream.is_deserted() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        // hyper flushes only when its own buffer is empty, so this is between two messages.
        if let Eye::Http1(_, interim) = &this.scanner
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
        let owed = match &this.scanner {
            Eye::Http1(scanner, _) => this.objected || scanner.within_message(),
            Eye::Http2(..) => false,
        };
        // Asked first, for who sends without end leaves the runtime no budget to ask later.
        if !owed || this.farewell.passed(limits::FAREWELL, cx) {
            return Poll::Ready(Ok(()));
        }
        // What the client still sends is taken for a while, or the kernel would reset the connection, and
        // he might lose what he was told.
        let mut room = [const { MaybeUninit::uninit() }; 8 << 10];
        loop {
            let mut rest = ReadBuf::uninit(&mut room);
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
    async fn a_flood_of_frames_lets_others_have_their_turn() {
        let (mut client, mut server) = tokio::io::duplex(1 << 20);
        client.write_all(PREFACE).await.unwrap();
        // Few enough to be paid for.
        let ping = [0, 0, 8, 6, 0, 0, 0, 0, 0, 1, 2, 3, 4, 5, 6, 7, 8];
        client.write_all(&ping.repeat(500)).await.unwrap();
        let (protocol, first) = greeting(&mut server).await.unwrap().unwrap();
        assert_eq!(protocol, Protocol::Http2);
        let patient = Patient::new(server, limits::TAKE_TIME);
        let mut guarded = Guarded::http2(patient, first, Arc::default());
        let (mut turns, mut read) = (1, 0);
        let mut space = [0; 10 * 17];
        while read < PREFACE.len() + 500 * ping.len() {
            let step = std::future::poll_fn(|cx| {
                let mut into = ReadBuf::new(&mut space);
                let polled = Pin::new(&mut guarded).poll_read(cx, &mut into);
                Poll::Ready(polled.map_ok(|()| into.filled().len()))
            });
            match step.await {
                Poll::Ready(step) => read += step.unwrap(),
                Poll::Pending => {
                    turns += 1;
                    // Pending by its own will, so it wakes itself.
                    tokio::task::yield_now().await;
                }
            }
        }
        assert!((6..=8).contains(&turns), "{turns} turns for 500 frames");
    }
}
