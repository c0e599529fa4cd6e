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

use super::counted::Seat;
use super::limits;

/// A connection that fails when nothing of what waits to be written was taken for too long.
#[derive(Debug)]
pub(super) struct Patient<S> {
    pub(super) stream: S,
    /// When some of what waits to be written must have been taken.
    taken_until: Deadline,
    take_time: Duration,
    written: Arc<AtomicU64>,
    /// What had been written when the client was looked at last, and since when that is all.
    still: Option<(u64, Instant)>,
    /// Kept as long as the connection, whoever has it: a WebSocket takes a descriptor like any other.
    _places: Places,
}

/// What a connection takes among all, and among those of its address.
pub(super) type Places = (Option<OwnedSemaphorePermit>, Option<Seat>);

/// A connection that knows of its end before all that came over it was read.
pub(super) trait HangsUp {
    fn has_hung_up(&self) -> bool;
}

/// A timer that is made when it is first needed.
#[derive(Debug, Default)]
pub(super) struct Deadline(Option<Pin<Box<Sleep>>>);

impl Deadline {
    /// Whether it has passed; it begins with the first question.
    pub(super) fn passed(&mut self, patience: Duration, cx: &mut Context<'_>) -> bool {
        let begin = || Box::pin(tokio::time::sleep_until(Instant::now() + patience));
        self.0
            .get_or_insert_with(begin)
            .as_mut()
            .poll(cx)
            .is_ready()
    }

    pub(super) fn lift(&mut self) {
        self.0 = None;
    }
}

impl<S> Patient<S> {
    /// `take_time` is what a client has to take something.
    pub(super) fn new(stream: S, take_time: Duration) -> Self {
        Self {
            stream,
            taken_until: Deadline::default(),
            take_time,
            written: Arc::default(),
            still: None,
            _places: (None, None),
        }
    }

    /// Keeps the places that it takes.
    pub(super) fn holding(mut self, places: Places) -> Self {
        self._places = places;
        self
    }

    /// Bytes that the client's side has taken so far, as the kernel sees it.
    pub(super) fn written(&self) -> &Arc<AtomicU64> {
        &self.written
    }

    /// Whether its client has hung up, and nothing has moved for long. To be asked where the end is not seen,
    /// for bytes that nobody wants yet stand before it. Who hangs up once he has said everything may still
    /// wait for answers, and gets them while anything moves.
    pub(super) fn is_deserted(&mut self) -> bool
    where
        S: HangsUp,
    {
        let written = self.written.load(Ordering::Relaxed);
        match self.still {
            Some((then, since)) if then == written => {
                since.elapsed() >= limits::DESERTED && self.stream.has_hung_up()
            }
            _ => {
                self.still = Some((written, Instant::now()));
                false
            }
        }
    }

    /// Counts what was written.
    fn taken(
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
        self.bear(written, cx)
    }

    /// Gives up a client that has taken nothing for long.
    fn bear<T>(&mut self, done: Poll<io::Result<T>>, cx: &mut Context<'_>) -> Poll<io::Result<T>> {
        match done {
            Poll::Ready(Ok(_)) => self.taken_until.lift(),
            Poll::Pending if self.taken_until.passed(self.take_time, cx) => {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
            _ => {}
        }
        done
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Patient<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (this, before) = (self.get_mut(), into.filled().len());
        let read = Pin::new(&mut this.stream).poll_read(cx, into);
        if into.filled().len() > before {
            this.still = None;
        }
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Patient<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let written = Pin::new(&mut this.stream).poll_write(cx, bytes);
        this.taken(written, cx)
    }

    /// TLS takes more than the client does: what it holds is waited for here.
    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let flushed = Pin::new(&mut this.stream).poll_flush(cx);
        this.bear(flushed, cx)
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
        this.taken(written, cx)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

#[cfg(test)]
impl HangsUp for tokio::io::DuplexStream {
    fn has_hung_up(&self) -> bool {
        false
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test]
    async fn a_client_that_takes_nothing_is_given_up_and_a_slow_one_is_not() {
        const TAKE_TIME: Duration = Duration::from_secs(2);
        let (mut client, server) = tokio::io::duplex(1 << 10);
        let mut patient = Patient::new(server, TAKE_TIME);
        let writing = tokio::spawn(async move { patient.write_all(&[7; 64 << 10]).await });
        // Slowly, and for longer than a client may take nothing.
        let mut pace = tokio::time::interval(TAKE_TIME / 20);
        let began = Instant::now();
        while began.elapsed() < 2 * TAKE_TIME {
            pace.tick().await;
            client.read_exact(&mut [0; 64]).await.unwrap();
            assert!(
                !writing.is_finished(),
                "given up while it still takes something"
            );
        }
        let given_up = writing.await.unwrap().unwrap_err();
        assert_eq!(given_up.kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test]
    async fn what_waits_in_a_buffer_was_not_taken() {
        let (_client, server) = tokio::io::duplex(1 << 10);
        let buffered = tokio::io::BufWriter::with_capacity(64 << 10, server);
        let mut patient = Patient::new(buffered, Duration::from_millis(50));
        patient.write_all(&[7; 32 << 10]).await.unwrap();
        let given_up = tokio::time::timeout(Duration::from_secs(20), patient.flush()).await;
        let given_up = given_up.expect("waited for in vain").unwrap_err();
        assert_eq!(given_up.kind(), io::ErrorKind::TimedOut);
    }
}
