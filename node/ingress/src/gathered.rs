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

use super::caller::Activity;

/// Bytes that are gathered before some must be taken: a few frames of full size.
const MOST: usize = 32 << 10;
/// Room that a connection keeps while it has nothing to say.
const KEPT: usize = 8 << 10;

/// A connection's stream, for the engine.
#[derive(Debug)]
pub(super) struct Gathered<S>(Arc<Mutex<Wire<S>>>);

/// Where what was gathered leaves.
#[derive(Debug)]
pub(super) struct Outlet<S>(Arc<Mutex<Wire<S>>>);

/// The engine's connection. Sends what the engine has written after each of its turns.
#[derive(Debug)]
pub(super) struct Rounds<'a, C: Future, S> {
    pub(super) connection: Pin<&'a mut C>,
    outlet: Outlet<S>,
    activity: &'a Activity,
    /// Others had their turn since it was woken.
    waited: bool,
    /// What is still to be sent goes first.
    ended: Option<C::Output>,
}

#[derive(Debug)]
struct Wire<S> {
    stream: S,
    unsent: Vec<u8>,
    /// Of `unsent`, what was taken.
    taken: usize,
    /// The stream holds something back.
    unflushed: bool,
    failed: Option<io::Error>,
}

/// Both ends of a stream that gathers.
pub(super) fn gather<S>(stream: S) -> (Gathered<S>, Outlet<S>) {
    let wire = Arc::new(Mutex::new(Wire {
        stream,
        unsent: Vec::new(),
        taken: 0,
        unflushed: false,
        failed: None,
    }));
    (Gathered(Arc::clone(&wire)), Outlet(wire))
}

impl<'a, C: Future, S> Rounds<'a, C, S> {
    /// `connection` speaks over the other end of `outlet`.
    pub(super) fn new(
        connection: Pin<&'a mut C>,
        outlet: Outlet<S>,
        activity: &'a Activity,
    ) -> Self {
        Self {
            connection,
            outlet,
            activity,
            waited: false,
            ended: None,
        }
    }
}

fn lock<S>(wire: &Mutex<Wire<S>>) -> MutexGuard<'_, Wire<S>> {
    // Only one task ever has it.
    wire.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<C: Future, S: AsyncWrite + Unpin> Future for Rounds<'_, C, S>
where
    C::Output: Unpin,
{
    type Output = C::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<C::Output> {
        let this = self.get_mut();
        if this.ended.is_none() {
            // The runtime puts who wakes himself behind all others that are ready. With nothing else under way
            // there is nobody to wait for.
            let alone = this.activity.stillness().is_some();
            if !alone && !std::mem::replace(&mut this.waited, true) {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            this.waited = false;
            if let Poll::Ready(ended) = this.connection.as_mut().poll(cx) {
                this.ended = Some(ended);
            }
        }
        let mut wire = lock(&this.outlet.0);
        match wire.poll_send(cx) {
            Poll::Ready(Err(error)) if this.ended.is_none() => {
                // The engine hears of it when it writes again, which it does in each turn.
                wire.failed = Some(error);
                cx.waker().wake_by_ref();
                Poll::Pending
            }
            Poll::Ready(_) => this.ended.take().map_or(Poll::Pending, Poll::Ready),
            Poll::Pending => Poll::Pending,
        }
    }
}

impl<S: AsyncWrite + Unpin> Wire<S> {
    /// Sends all that was gathered.
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.taken < self.unsent.len() {
            let rest = &self.unsent[self.taken..];
            let count = ready!(Pin::new(&mut self.stream).poll_write(cx, rest))?;
            if count == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.taken += count;
            self.unflushed = true;
        }
        self.taken = 0;
        self.unsent.clear();
        self.unsent.shrink_to(KEPT);
        if self.unflushed {
            ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
            self.unflushed = false;
        }
        Poll::Ready(Ok(()))
    }

    fn check(&mut self) -> io::Result<()> {
        self.failed.take().map_or(Ok(()), Err)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Gathered<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut lock(&self.0).stream).poll_read(cx, into)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Gathered<S> {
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
        let mut wire = lock(&self.0);
        wire.check()?;
        if wire.unsent.len() >= MOST {
            ready!(wire.poll_send(cx))?;
        }
        let before = wire.unsent.len();
        for piece in pieces {
            wire.unsent.extend_from_slice(piece);
        }
        Poll::Ready(Ok(wire.unsent.len() - before))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// Not now: it is sent at the end of the turn.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(lock(&self.0).check())
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut wire = lock(&self.0);
        wire.check()?;
        ready!(wire.poll_send(cx))?;
        Pin::new(&mut wire.stream).poll_shutdown(cx)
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
        gathered: Gathered<Counting>,
        outlet: Outlet<Counting>,
        writes: Arc<AtomicUsize>,
    }

    fn idle() -> Arc<Activity> {
        Activity::new(
            &Arc::default(),
            Duration::from_secs(75),
            std::time::Instant::now(),
        )
    }

    fn pair(room: usize) -> Pair {
        let (client, stream) = tokio::io::duplex(room);
        let writes = Arc::default();
        let counting = Counting {
            stream,
            writes: Arc::clone(&writes),
        };
        let (gathered, outlet) = gather(counting);
        Pair {
            client,
            gathered,
            outlet,
            writes,
        }
    }

    #[tokio::test]
    async fn what_is_written_in_one_turn_leaves_at_once() {
        let Pair {
            mut client,
            mut gathered,
            outlet,
            writes,
        } = pair(1 << 20);
        let engine = std::pin::pin!(async move {
            for _ in 0..100 {
                gathered.write_all(b"answer").await.unwrap();
                gathered.flush().await.unwrap();
            }
        });
        Rounds::new(engine, outlet, &idle()).await;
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
            mut gathered,
            outlet,
            ..
        } = pair(1 << 10);
        let total = Arc::new(AtomicUsize::new(0));
        let written = Arc::clone(&total);
        let engine = async move {
            for _ in 0..100 {
                gathered.write_all(&[7; PIECE]).await.unwrap();
                written.fetch_add(PIECE, Ordering::SeqCst);
            }
            gathered.shutdown().await.unwrap();
        };
        let driven = tokio::spawn(async move {
            Rounds::new(std::pin::pin!(engine), outlet, &idle()).await;
        });
        // On one thread: when it does not go on any more, it waits for its client.
        let mut before = None;
        while before != Some(total.load(Ordering::SeqCst)) {
            before = Some(total.load(Ordering::SeqCst));
            for _ in 0..10 {
                tokio::task::yield_now().await;
            }
        }
        assert_eq!(before, Some(MOST));
        let mut all = Vec::new();
        client.read_to_end(&mut all).await.unwrap();
        assert_eq!(all.len(), 100 * PIECE);
        driven.await.unwrap();
    }

    #[tokio::test]
    async fn the_engine_hears_that_its_client_is_gone() {
        let Pair {
            client,
            mut gathered,
            outlet,
            ..
        } = pair(1 << 10);
        drop(client);
        let engine = std::pin::pin!(async move {
            gathered.write_all(b"answer").await.unwrap();
            let mut asked = 0;
            poll_fn(|cx| {
                asked += 1;
                match asked {
                    1 => Poll::Pending,
                    _ => Pin::new(&mut gathered).poll_flush(cx),
                }
            })
            .await
        });
        let ended = tokio::time::timeout(
            Duration::from_secs(20),
            Rounds::new(engine, outlet, &idle()),
        )
        .await;
        let error = ended.expect("it was not woken").unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::BrokenPipe);
    }
}
