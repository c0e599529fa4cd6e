//! Copies bytes in both directions between two streams, and passes on half-closes and resets.
//!
//! All relays of a thread share one buffer. A relay holds data only while its receiver is slower
//! than its sender, so idle connections are cheap.

use std::{
    cell::RefCell,
    future::poll_fn,
    io,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::{Buf as _, Bytes};
use tokio::{
    io::{AsyncRead as _, AsyncWrite as _, ReadBuf},
    time::timeout,
};

use crate::{connection::MAX_DATA, stream::Stream};

/// The time that a receiver has for the last bytes of a connection that was reset.
const LAST_BYTES_TIMEOUT: Duration = Duration::from_secs(1);
/// How often a stream that is no longer read is checked for errors, such as failed keep-alives.
const HALF_CLOSED_CHECK: Duration = Duration::from_secs(1);

thread_local! {
    static BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; MAX_DATA]);
}

/// What a relay has passed on from one of its streams.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    Bytes(usize),
    End,
}

/// Dropping it resets each stream that has not received all data of the other.
pub struct Relay {
    pub(crate) streams: [Stream; 2],
    /// By the index of the sender.
    directions: [Direction; 2],
    /// The first error, and the index of its stream.
    failure: Option<(usize, io::ErrorKind)>,
}

#[derive(Default)]
struct Direction {
    /// Read, and not yet written.
    pending: Bytes,
    is_read: bool,
    is_done: bool,
}

impl Relay {
    #[must_use]
    pub fn new(mut streams: [Stream; 2]) -> Self {
        streams
            .iter_mut()
            .for_each(|it| it.reset_when_dropped(true));
        Self {
            streams,
            directions: Default::default(),
            failure: None,
        }
    }

    /// Runs until both directions have ended or one stream has failed. `observe` gets the index of
    /// the sender. A cancelled call can be repeated.
    pub async fn run(&mut self, mut observe: impl FnMut(usize, Progress)) -> io::Result<()> {
        poll_fn(|cx| self.poll_until(cx, 1, &mut observe)).await;
        loop {
            let both = poll_fn(|cx| self.poll_until(cx, 2, &mut observe));
            if timeout(HALF_CLOSED_CHECK, both).await.is_ok() {
                break;
            }
            let ended = usize::from(self.directions[1].is_done);
            if let Some(error) = self.streams[ended].tcp().take_error()? {
                return Err(error);
            }
        }
        let Some((failed, error)) = self.failure else {
            return Ok(());
        };
        // A server that rejects an upload sends its response and then resets the connection.
        let last_bytes = poll_fn(|cx| self.poll_copy(cx, failed, &mut observe));
        let _ = timeout(LAST_BYTES_TIMEOUT, last_bytes).await;
        Err(error.into())
    }

    /// Copies until `count` directions have ended, or a stream has failed.
    fn poll_until(
        &mut self,
        cx: &mut Context<'_>,
        count: usize,
        observe: &mut dyn FnMut(usize, Progress),
    ) -> Poll<()> {
        for sender in 0..2 {
            if self.failure.is_none()
                && let Poll::Ready(Err(error)) = self.poll_copy(cx, sender, observe)
            {
                self.failure.get_or_insert((1 - sender, error.kind()));
            }
        }
        let ended = self.directions.iter().filter(|it| it.is_done).count();
        match ended >= count || self.failure.is_some() {
            true => Poll::Ready(()),
            false => Poll::Pending,
        }
    }

    /// Returns an error of the receiver, and records one of the sender.
    fn poll_copy(
        &mut self,
        cx: &mut Context<'_>,
        sender: usize,
        observe: &mut dyn FnMut(usize, Progress),
    ) -> Poll<io::Result<()>> {
        let direction = &mut self.directions[sender];
        let (from, to) = match (&mut self.streams, sender) {
            ([from, to], 0) | ([to, from], _) => (from, to),
        };
        while !direction.is_read {
            if !direction.pending.is_empty() {
                let written = ready!(to.poll_queue(cx, &direction.pending))?;
                direction.pending.advance(written);
                if direction.pending.is_empty() {
                    direction.pending = Bytes::new();
                }
                observe(sender, Progress::Bytes(written));
                continue;
            }
            ready!(BUFFER.with_borrow_mut(|buffer| {
                let mut read = ReadBuf::new(buffer);
                match Pin::new(&mut *from).poll_read(cx, &mut read) {
                    Poll::Pending => {
                        ready!(Pin::new(&mut *to).poll_flush(cx))?;
                        return Poll::Pending;
                    }
                    Poll::Ready(Ok(())) => {}
                    Poll::Ready(Err(error)) => {
                        self.failure.get_or_insert((sender, error.kind()));
                    }
                }
                let mut data = read.filled();
                direction.is_read = data.is_empty();
                if !data.is_empty()
                    && let Poll::Ready(written) = to.poll_queue(cx, data)?
                {
                    data.advance(written);
                    observe(sender, Progress::Bytes(written));
                }
                direction.pending = Bytes::copy_from_slice(data);
                Poll::Ready(io::Result::Ok(()))
            }))?;
        }
        // After an error, the kernel reports the end of a stream that is not complete.
        if self.failure.is_some() || direction.is_done {
            return Pin::new(to).poll_flush(cx);
        }
        ready!(Pin::new(&mut *to).poll_shutdown(cx))?;
        to.reset_when_dropped(false);
        direction.is_done = true;
        observe(sender, Progress::End);
        Poll::Ready(Ok(()))
    }
}
