//! A client's connection with an eye on whether the client takes what it is sent.

use std::future::Future as _;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, Sleep};

use crate::limit;
use crate::limit::per_ip::IpPermit;

/// A connection that fails when nothing of what waits to be written was taken for too long.
#[derive(Debug)]
pub(crate) struct WriteTimeout<S> {
    pub(crate) stream: S,
    /// When some of what waits to be written must have been taken.
    write_deadline: Deadline,
    send_timeout: Duration,
    written: Arc<AtomicU64>,
    /// What had been written when the client was looked at last, and since when that is all.
    last_progress: Option<(u64, Instant)>,
    /// Kept as long as the connection, whoever has it: a WebSocket takes a descriptor like any other.
    _permits: ConnectionPermits,
}

/// What a connection takes among all, and among those of its address.
pub(crate) type ConnectionPermits = (Option<OwnedSemaphorePermit>, Option<IpPermit>);

/// A connection that knows of its end before all that came over it was read.
pub(crate) trait PeerClosed {
    fn peer_closed(&self) -> bool;
}

/// A timer that is made when it is first needed.
#[derive(Debug, Default)]
pub(crate) struct Deadline(Option<Pin<Box<Sleep>>>);

impl Deadline {
    /// Whether it has passed; it begins with the first question.
    pub(crate) fn poll_expired(&mut self, timeout: Duration, cx: &mut Context<'_>) -> bool {
        let start = || Box::pin(tokio::time::sleep_until(Instant::now() + timeout));
        self.0
            .get_or_insert_with(start)
            .as_mut()
            .poll(cx)
            .is_ready()
    }

    pub(crate) fn reset(&mut self) {
        self.0 = None;
    }
}

impl<S> WriteTimeout<S> {
    /// `take_time` is what a client has to take something.
    pub(crate) fn new(stream: S, send_timeout: Duration) -> Self {
        Self {
            stream,
            write_deadline: Deadline::default(),
            send_timeout,
            written: Arc::default(),
            last_progress: None,
            _permits: (None, None),
        }
    }

    /// Keeps the places that it takes.
    pub(crate) fn with_permits(mut self, permits: ConnectionPermits) -> Self {
        self._permits = permits;
        self
    }

    /// Bytes that the client's side has taken so far, as the kernel sees it.
    pub(crate) fn written(&self) -> &Arc<AtomicU64> {
        &self.written
    }

    /// Whether its client has hung up, and nothing has moved for long. To be asked where the end is not seen,
    /// for bytes that nobody wants yet stand before it. Who hangs up once he has said everything may still
    /// wait for answers, and gets them while anything moves.
    pub(crate) fn is_abandoned(&mut self) -> bool
    where
        S: PeerClosed,
    {
        let written = self.written.load(Ordering::Relaxed);
        match self.last_progress {
            Some((earlier, since)) if earlier == written => {
                since.elapsed() >= limit::HALF_CLOSED_TIMEOUT && self.stream.peer_closed()
            }
            _ => {
                self.last_progress = Some((written, Instant::now()));
                false
            }
        }
    }

    /// Counts what was written.
    fn count_written(
        &mut self,
        written: Poll<io::Result<usize>>,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        if let Poll::Ready(Ok(count)) = &written {
            // Nobody else writes it.
            let before = self.written.load(Ordering::Relaxed);
            self.written
                .store(before + *count as u64, Ordering::Relaxed);
        }
        self.check_timeout(written, cx)
    }

    /// Gives up a client that has taken nothing for long.
    fn check_timeout<T>(
        &mut self,
        result: Poll<io::Result<T>>,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<T>> {
        match result {
            Poll::Ready(Ok(_)) => self.write_deadline.reset(),
            Poll::Pending if self.write_deadline.poll_expired(self.send_timeout, cx) => {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
            _ => {}
        }
        result
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WriteTimeout<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (this, before) = (self.get_mut(), into.filled().len());
        let read = Pin::new(&mut this.stream).poll_read(cx, into);
        if into.filled().len() > before {
            this.last_progress = None;
        }
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WriteTimeout<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let written = Pin::new(&mut this.stream).poll_write(cx, bytes);
        this.count_written(written, cx)
    }

    /// TLS takes more than the client does: what it holds is waited for here.
    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let flushed = Pin::new(&mut this.stream).poll_flush(cx);
        this.check_timeout(flushed, cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let written = Pin::new(&mut this.stream).poll_write_vectored(cx, bytes);
        this.count_written(written, cx)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

#[cfg(test)]
impl PeerClosed for tokio::io::DuplexStream {
    fn peer_closed(&self) -> bool {
        false
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test]
    async fn a_client_that_takes_nothing_is_given_up_and_a_slow_one_is_not() {
        const SEND_TIMEOUT: Duration = Duration::from_secs(2);
        let (mut client, server) = tokio::io::duplex(1 << 10);
        let mut stream = WriteTimeout::new(server, SEND_TIMEOUT);
        let writing = tokio::spawn(async move { stream.write_all(&[7; 64 << 10]).await });
        // Slowly, and for longer than a client may take nothing.
        let mut pace = tokio::time::interval(SEND_TIMEOUT / 20);
        let began = Instant::now();
        while began.elapsed() < 2 * SEND_TIMEOUT {
            pace.tick().await;
            client.read_exact(&mut [0; 64]).await.unwrap();
            assert!(
                !writing.is_finished(),
                "given up while it still takes something"
            );
        }
        let error = writing.await.unwrap().unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test]
    async fn what_waits_in_a_buffer_was_not_taken() {
        let (_client, server) = tokio::io::duplex(1 << 10);
        let buffered = tokio::io::BufWriter::with_capacity(64 << 10, server);
        let mut stream = WriteTimeout::new(buffered, Duration::from_millis(50));
        stream.write_all(&[7; 32 << 10]).await.unwrap();
        let error = tokio::time::timeout(Duration::from_secs(20), stream.flush()).await;
        let error = error.expect("waited for in vain").unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }
}
