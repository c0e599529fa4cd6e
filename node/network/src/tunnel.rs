//! One TCP stream on a connection between two nodes.

use std::{
    future::poll_fn,
    io,
    mem::MaybeUninit,
    sync::Arc,
    task::{Context, Poll, Waker, ready},
    time::Duration,
};

use tokio::{io::ReadBuf, net::TcpStream, runtime::Handle};

use crate::{
    connection::{Connection, Kind, MAX_DATA},
    pool::Pool,
    sockets::within,
};

/// How long a dropped tunnel waits for the end of the other direction, to reuse its connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// The data that it discards meanwhile, such as the last alert of an app's own TLS.
const MAX_DISCARDED: usize = 1024;

/// Dropping it closes the stream, as for a socket.
#[derive(Debug)]
pub struct Tunnel {
    /// `None` only while the tunnel is dropped.
    open: Option<Open>,
    /// Gets the connection after the stream. Only the client has one.
    pool: Option<Arc<Pool>>,
    pub(crate) resets_when_dropped: bool,
}

#[derive(Debug)]
pub(crate) struct Open {
    pub(crate) connection: Connection,
    sent_end: bool,
    received_end: bool,
    /// Reported after the data that preceded it, and at each later read.
    read_error: Option<io::ErrorKind>,
}

impl Tunnel {
    pub(crate) fn new(connection: Connection, pool: Option<Arc<Pool>>) -> Box<Self> {
        Box::new(Self {
            open: Some(Open {
                connection,
                sent_end: false,
                received_end: false,
                read_error: None,
            }),
            pool,
            resets_when_dropped: false,
        })
    }

    pub(crate) fn get_mut(&mut self) -> &mut Open {
        self.open.as_mut().unwrap_or_else(|| unreachable!())
    }

    fn get(&self) -> &Open {
        self.open.as_ref().unwrap_or_else(|| unreachable!())
    }

    pub(crate) fn tcp(&self) -> &TcpStream {
        &self.get().connection.tcp
    }

    pub(crate) fn is_idle(&self, use_syscall: bool) -> bool {
        let open = self.get();
        !open.received_end && open.read_error.is_none() && open.connection.is_idle(use_syscall)
    }

    /// Returns the connection if the stream has ended in both directions.
    pub(crate) fn finish(mut self) -> Option<Connection> {
        let open = self.open.take_if(|it| it.sent_end && it.received_end)?;
        Some(open.connection)
    }
}

impl Drop for Tunnel {
    fn drop(&mut self) {
        let Some(mut open) = self.open.take() else {
            return;
        };
        if self.resets_when_dropped {
            let _ = open.connection.tcp.set_zero_linger();
            return;
        }
        let Some(pool) = self.pool.take() else { return };
        let mut budget = MAX_DISCARDED;
        match open.poll_close(&mut Context::from_waker(Waker::noop()), &mut budget) {
            Poll::Ready(Ok(())) => pool.put(open.connection),
            Poll::Ready(Err(_)) => {}
            Poll::Pending => {
                let Ok(runtime) = Handle::try_current() else {
                    return;
                };
                runtime.spawn(async move {
                    let close = poll_fn(|cx| open.poll_close(cx, &mut budget));
                    if within(CLOSE_TIMEOUT, close).await.is_ok() {
                        pool.put(open.connection);
                    }
                });
            }
        }
    }
}

impl Open {
    pub(crate) fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = into.filled().len();
        while !self.received_end && self.read_error.is_none() && into.remaining() > 0 {
            match self.connection.poll_data(cx, into) {
                Poll::Ready(Ok(has_more)) => self.received_end = !has_more,
                Poll::Ready(Err(error)) => self.read_error = Some(error.kind()),
                Poll::Pending if into.filled().len() > before => break,
                Poll::Pending => return Poll::Pending,
            }
        }
        Poll::Ready(match self.read_error {
            Some(kind) if into.filled().len() == before => Err(kind.into()),
            _ => Ok(()),
        })
    }

    /// Accepts data, which is sent by the next flush at the latest.
    pub(crate) fn poll_queue(
        &mut self,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.sent_end {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        ready!(self.connection.poll_ready(cx))?;
        let count = bytes.len().min(MAX_DATA);
        if count > 0 {
            self.connection.queue(Kind::Data, &bytes[..count])?;
        }
        Poll::Ready(Ok(count))
    }

    pub(crate) fn poll_shutdown(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !std::mem::replace(&mut self.sent_end, true) {
            self.connection.queue(Kind::End, &[])?;
        }
        self.connection.poll_flush(cx)
    }

    fn poll_close(&mut self, cx: &mut Context<'_>, budget: &mut usize) -> Poll<io::Result<()>> {
        ready!(self.poll_shutdown(cx))?;
        while !self.received_end {
            let mut buffer = [MaybeUninit::uninit(); MAX_DISCARDED];
            let mut discarded = ReadBuf::uninit(&mut buffer);
            ready!(self.poll_read(cx, &mut discarded))?;
            let left = budget.checked_sub(discarded.filled().len());
            *budget = left.ok_or(io::ErrorKind::ConnectionAborted)?;
        }
        Poll::Ready(Ok(()))
    }
}
