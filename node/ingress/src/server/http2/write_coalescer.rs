//! What the streams of one connection have to say, said at once.
//!
//! The engine writes whenever a stream has something, and a write costs more than all else that a small answer
//! does. So what it writes is gathered, and the connection has its turn after those of its streams that are
//! ready: their answers then leave together.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::server::context::Activity;

/// Bytes that are gathered before some must be taken: a few frames of full size.
const MAX_BUFFERED: usize = 32 << 10;
/// Room that a connection keeps while it has nothing to say.
const IDLE_CAPACITY: usize = 8 << 10;

/// A connection's stream, for the engine.
#[derive(Debug)]
pub(crate) struct WriteCoalescer<S>(Arc<Mutex<Shared<S>>>);

/// Where what was gathered leaves.
#[derive(Debug)]
pub(crate) struct FlushHandle<S>(Arc<Mutex<Shared<S>>>);

/// The engine's connection. Sends what the engine has written after each of its turns.
#[derive(Debug)]
pub(crate) struct CoalescingConnection<'a, C: Future, S> {
    pub(crate) connection: Pin<&'a mut C>,
    flush_handle: FlushHandle<S>,
    activity: &'a Activity,
    /// Others had their turn since it was woken.
    yielded: bool,
    /// What is still to be sent goes first.
    output: Option<C::Output>,
}

#[derive(Debug)]
struct Shared<S> {
    stream: S,
    buffer: Vec<u8>,
    /// Of `unsent`, what was taken.
    written: usize,
    /// The stream holds something back.
    unflushed: bool,
    failed: Option<io::Error>,
}

/// Both ends of a stream that gathers.
pub(crate) fn coalesce<S>(stream: S) -> (WriteCoalescer<S>, FlushHandle<S>) {
    let shared = Arc::new(Mutex::new(Shared {
        stream,
        buffer: Vec::new(),
        written: 0,
        unflushed: false,
        failed: None,
    }));
    (WriteCoalescer(Arc::clone(&shared)), FlushHandle(shared))
}

impl<'a, C: Future, S> CoalescingConnection<'a, C, S> {
    /// `connection` speaks over the other end of `outlet`.
    pub(crate) fn new(
        connection: Pin<&'a mut C>,
        flush_handle: FlushHandle<S>,
        activity: &'a Activity,
    ) -> Self {
        Self {
            connection,
            flush_handle,
            activity,
            yielded: false,
            output: None,
        }
    }
}

fn lock<S>(shared: &Mutex<Shared<S>>) -> MutexGuard<'_, Shared<S>> {
    // Only one task ever has it.
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<C: Future, S: AsyncWrite + Unpin> Future for CoalescingConnection<'_, C, S>
where
    C::Output: Unpin,
{
    type Output = C::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<C::Output> {
        let this = self.get_mut();
        if this.output.is_none() {
            // The runtime puts who wakes himself behind all others that are ready. With nothing else under way
            // there is nobody to wait for.
            let idle = this.activity.idle_progress().is_some();
            if !idle && !std::mem::replace(&mut this.yielded, true) {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            this.yielded = false;
            if let Poll::Ready(output) = this.connection.as_mut().poll(cx) {
                this.output = Some(output);
            }
        }
        let mut shared = lock(&this.flush_handle.0);
        match shared.poll_send(cx) {
            Poll::Ready(Err(error)) if this.output.is_none() => {
                // The engine hears of it when it writes again, which it does in each turn.
                shared.failed = Some(error);
                cx.waker().wake_by_ref();
                Poll::Pending
            }
            Poll::Ready(_) => this.output.take().map_or(Poll::Pending, Poll::Ready),
            Poll::Pending => Poll::Pending,
        }
    }
}

impl<S: AsyncWrite + Unpin> Shared<S> {
    /// Sends all that was gathered.
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.written < self.buffer.len() {
            let rest = &self.buffer[self.written..];
            let count = ready!(Pin::new(&mut self.stream).poll_write(cx, rest))?;
            if count == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.written += count;
            self.unflushed = true;
        }
        self.written = 0;
        self.buffer.clear();
        self.buffer.shrink_to(IDLE_CAPACITY);
        if self.unflushed {
            ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
            self.unflushed = false;
        }
        Poll::Ready(Ok(()))
    }

    fn take_error(&mut self) -> io::Result<()> {
        self.failed.take().map_or(Ok(()), Err)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WriteCoalescer<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut lock(&self.0).stream).poll_read(cx, into)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WriteCoalescer<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut shared = lock(&self.0);
        shared.take_error()?;
        if shared.buffer.len() >= MAX_BUFFERED {
            ready!(shared.poll_send(cx))?;
        }
        let before = shared.buffer.len();
        for piece in pieces {
            shared.buffer.extend_from_slice(piece);
        }
        Poll::Ready(Ok(shared.buffer.len() - before))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// Not now: it is sent at the end of the turn.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(lock(&self.0).take_error())
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut shared = lock(&self.0);
        shared.take_error()?;
        ready!(shared.poll_send(cx))?;
        Pin::new(&mut shared.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};

    use super::*;

    /// Counts the writes.
    #[derive(Debug)]
    struct Counting {
        stream: DuplexStream,
        writes: Arc<AtomicUsize>,
    }

    impl AsyncWrite for Counting {
        fn poll_write(
            mut self: Pin<&mut Self>,
            cx: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            self.writes.fetch_add(1, Ordering::SeqCst);
            Pin::new(&mut self.stream).poll_write(cx, bytes)
        }

        fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            Pin::new(&mut self.stream).poll_flush(cx)
        }

        fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            Pin::new(&mut self.stream).poll_shutdown(cx)
        }
    }

    struct Pair {
        client: DuplexStream,
        coalescer: WriteCoalescer<Counting>,
        flush_handle: FlushHandle<Counting>,
        writes: Arc<AtomicUsize>,
    }

    fn idle() -> Arc<Activity> {
        Activity::new(
            &Arc::default(),
            Duration::from_secs(75),
            std::time::Instant::now(),
        )
    }

    fn pair(capacity: usize) -> Pair {
        let (client, stream) = tokio::io::duplex(capacity);
        let writes = Arc::default();
        let counting = Counting {
            stream,
            writes: Arc::clone(&writes),
        };
        let (coalescer, flush_handle) = coalesce(counting);
        Pair {
            client,
            coalescer,
            flush_handle,
            writes,
        }
    }

    #[tokio::test]
    async fn what_is_written_in_one_turn_leaves_at_once() {
        let Pair {
            mut client,
            mut coalescer,
            flush_handle,
            writes,
        } = pair(1 << 20);
        let connection = std::pin::pin!(async move {
            for _ in 0..100 {
                coalescer.write_all(b"answer").await.unwrap();
                coalescer.flush().await.unwrap();
            }
        });
        CoalescingConnection::new(connection, flush_handle, &idle()).await;
        assert_eq!(writes.load(Ordering::SeqCst), 1);
        let mut read = [0; 600];
        client.read_exact(&mut read).await.unwrap();
        assert_eq!(&read[594..], b"answer");
    }

    #[tokio::test]
    async fn who_takes_nothing_is_not_written_for_without_end() {
        const PIECE: usize = 4 << 10;
        let Pair {
            mut client,
            mut coalescer,
            flush_handle,
            ..
        } = pair(1 << 10);
        let total = Arc::new(AtomicUsize::new(0));
        let written = Arc::clone(&total);
        let connection = async move {
            for _ in 0..100 {
                coalescer.write_all(&[7; PIECE]).await.unwrap();
                written.fetch_add(PIECE, Ordering::SeqCst);
            }
            coalescer.shutdown().await.unwrap();
        };
        let driver = tokio::spawn(async move {
            CoalescingConnection::new(std::pin::pin!(connection), flush_handle, &idle()).await;
        });
        // On one thread: when it does not go on any more, it waits for its client.
        let mut before = None;
        while before != Some(total.load(Ordering::SeqCst)) {
            before = Some(total.load(Ordering::SeqCst));
            for _ in 0..10 {
                tokio::task::yield_now().await;
            }
        }
        assert_eq!(before, Some(MAX_BUFFERED));
        let mut all = Vec::new();
        client.read_to_end(&mut all).await.unwrap();
        assert_eq!(all.len(), 100 * PIECE);
        driver.await.unwrap();
    }

    #[tokio::test]
    async fn the_engine_hears_that_its_client_is_gone() {
        let Pair {
            client,
            mut coalescer,
            flush_handle,
            ..
        } = pair(1 << 10);
        drop(client);
        let connection = std::pin::pin!(async move {
            coalescer.write_all(b"answer").await.unwrap();
            let mut polls = 0;
            poll_fn(|cx| {
                polls += 1;
                match polls {
                    1 => Poll::Pending,
                    _ => Pin::new(&mut coalescer).poll_flush(cx),
                }
            })
            .await
        });
        let output = tokio::time::timeout(
            Duration::from_secs(20),
            CoalescingConnection::new(connection, flush_handle, &idle()),
        )
        .await;
        let error = output.expect("it was not woken").unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::BrokenPipe);
    }
}
