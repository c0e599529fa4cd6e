//! Combines the writes of all streams of an HTTP/2 connection.
//!
//! h2 writes whenever a stream has data, and a write system call costs more than the rest of a
//! small response. So writes are buffered, and the connection task yields to its ready streams
//! first. Their responses are then sent together.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::lock;
use crate::server::context::Activity;

/// Once the buffer has this size (a few full frames), the next write flushes it first.
const MAX_BUFFERED: usize = 32 << 10;
/// The buffer capacity that an idle connection keeps.
const IDLE_CAPACITY: usize = 8 << 10;

/// The client socket as h2 sees it. It buffers all writes. The lock is never contended, because only
/// one task uses it.
#[derive(Debug)]
pub(crate) struct WriteCoalescer<S>(Arc<Mutex<Shared<S>>>);

/// Flushes the buffer of a [`WriteCoalescer`].
#[derive(Debug)]
pub(crate) struct FlushHandle<S>(Arc<Mutex<Shared<S>>>);

#[derive(Debug)]
struct Shared<S> {
    /// The client socket, not an HTTP/2 stream.
    stream: S,
    buffer: Vec<u8>,
    /// The number of bytes at the start of `buffer` that have been written to `stream`.
    written: usize,
    /// `stream` may hold written bytes in a buffer of its own.
    unflushed: bool,
    /// A write error that h2 has not received yet.
    write_error: Option<io::Error>,
}

pub(crate) fn coalesce<S>(stream: S) -> (WriteCoalescer<S>, FlushHandle<S>) {
    let shared = Arc::new(Mutex::new(Shared {
        stream,
        buffer: Vec::new(),
        written: 0,
        unflushed: false,
        write_error: None,
    }));
    (WriteCoalescer(Arc::clone(&shared)), FlushHandle(shared))
}

impl<S: AsyncWrite + Unpin> FlushHandle<S> {
    /// Runs h2's `connection`, which must write to the [`WriteCoalescer`] of this handle, and flushes
    /// the buffer after each poll. The result is held back until the buffer is flushed.
    pub(crate) fn flush_after_polls<C: Future>(
        self,
        mut connection: Pin<&mut C>,
        activity: &Activity,
    ) -> impl Future<Output = C::Output> {
        let (mut yielded, mut output) = (false, None);
        poll_fn(move |cx| {
            if output.is_none() {
                // Yield once, so that the streams can produce their data first: tokio queues a task
                // that wakes itself behind all other ready tasks. Without active requests, there is
                // nothing to yield to.
                let idle = activity.bytes_written_if_idle().is_some();
                if !idle && !std::mem::replace(&mut yielded, true) {
                    cx.waker().wake_by_ref();
                    return Poll::Pending;
                }
                yielded = false;
                if let Poll::Ready(result) = connection.as_mut().poll(cx) {
                    output = Some(result);
                }
            }
            let mut shared = lock(&self.0);
            match ready!(shared.poll_send(cx)) {
                Err(error) if output.is_none() => {
                    // h2 gets the error at its next write or flush, which happens in every poll.
                    shared.write_error = Some(error);
                    cx.waker().wake_by_ref();
                    Poll::Pending
                }
                _ => output.take().map_or(Poll::Pending, Poll::Ready),
            }
        })
    }
}

impl<S: AsyncWrite + Unpin> Shared<S> {
    /// Writes and flushes the buffer.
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
        self.write_error.take().map_or(Ok(()), Err)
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

    /// Only reports errors. The buffer is flushed after the connection has been polled.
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
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};

    use super::*;

    #[derive(Debug)]
    struct WriteCounter {
        stream: DuplexStream,
        writes: Arc<AtomicUsize>,
    }

    impl AsyncWrite for WriteCounter {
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
        coalescer: WriteCoalescer<WriteCounter>,
        flush_handle: FlushHandle<WriteCounter>,
        writes: Arc<AtomicUsize>,
    }

    fn idle() -> Arc<Activity> {
        Activity::new(&Arc::default(), Duration::from_secs(75))
    }

    fn pair(capacity: usize) -> Pair {
        let (client, stream) = tokio::io::duplex(capacity);
        let writes = Arc::default();
        let write_counter = WriteCounter {
            stream,
            writes: Arc::clone(&writes),
        };
        let (coalescer, flush_handle) = coalesce(write_counter);
        Pair {
            client,
            coalescer,
            flush_handle,
            writes,
        }
    }

    #[tokio::test]
    async fn writes_of_one_poll_are_combined() {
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
        flush_handle.flush_after_polls(connection, &idle()).await;
        assert_eq!(writes.load(Ordering::SeqCst), 1);
        let mut read = [0; 600];
        client.read_exact(&mut read).await.unwrap();
        assert_eq!(&read[594..], b"answer");
    }

    #[tokio::test]
    async fn the_buffer_is_bounded_when_the_client_does_not_read() {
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
            flush_handle
                .flush_after_polls(std::pin::pin!(connection), &idle())
                .await;
        });
        // The runtime has one thread, so no more progress means that the writer waits for the
        // client.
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
    async fn a_write_error_reaches_the_connection() {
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
            flush_handle.flush_after_polls(connection, &idle()),
        )
        .await;
        let error = output.expect("the task was not woken").unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::BrokenPipe);
    }
}
