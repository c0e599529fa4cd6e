//! A byte stream that behaves like a TCP connection, whichever node its peer is on.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use rustix::net::sockopt;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};

use crate::{connection, tunnel::Tunnel};

#[derive(Debug)]
pub enum Stream {
    Tcp(TcpStream),
    Tunnel(Box<Tunnel>),
}

impl Stream {
    /// Returns the socket that carries it, for its keep-alive time and user timeout.
    #[must_use]
    pub fn tcp(&self) -> &TcpStream {
        match self {
            Self::Tcp(tcp) => tcp,
            Self::Tunnel(tunnel) => tunnel.tcp(),
        }
    }

    /// Whether it is open and has no input. Without `use_syscall`, the result can lag behind.
    #[must_use]
    pub fn is_idle(&self, use_syscall: bool) -> bool {
        match self {
            Self::Tcp(tcp) => connection::is_idle(tcp, use_syscall),
            Self::Tunnel(tunnel) => tunnel.is_idle(use_syscall),
        }
    }

    /// Selects whether the peer gets a reset when this is dropped or this process is killed. After
    /// a normal close, the peer assumes that it has received all data.
    pub fn reset_when_dropped(&mut self, reset: bool) {
        match self {
            Self::Tcp(tcp) => {
                // It fails only if the connection is already gone.
                let _ = sockopt::set_socket_linger(tcp, reset.then_some(Duration::ZERO));
            }
            Self::Tunnel(tunnel) => tunnel.resets_when_dropped = reset,
        }
    }

    /// Like `poll_write`, but a tunnel may send the data together with what follows it.
    pub(crate) fn poll_queue(
        &mut self,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self {
            Self::Tcp(tcp) => Pin::new(tcp).poll_write(cx, bytes),
            Self::Tunnel(tunnel) => tunnel.get_mut().poll_queue(cx, bytes),
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(tcp) => Pin::new(tcp).poll_read(cx, into),
            Self::Tunnel(tunnel) => tunnel.get_mut().poll_read(cx, into),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let count = ready!(self.poll_queue(cx, bytes))?;
        let _ = self.poll_flush(cx)?;
        Poll::Ready(Ok(count))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if let Self::Tcp(tcp) = &mut *self {
            return Pin::new(tcp).poll_write_vectored(cx, parts);
        }
        let mut total = 0;
        for part in parts {
            let count = match self.poll_queue(cx, part)? {
                Poll::Ready(count) => count,
                Poll::Pending if total == 0 => return Poll::Pending,
                Poll::Pending => break,
            };
            total += count;
            if count < part.len() {
                break;
            }
        }
        let _ = self.poll_flush(cx)?;
        Poll::Ready(Ok(total))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(_) => Poll::Ready(Ok(())),
            Self::Tunnel(tunnel) => tunnel.get_mut().connection.poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(tcp) => Pin::new(tcp).poll_shutdown(cx),
            Self::Tunnel(tunnel) => tunnel.get_mut().poll_shutdown(cx),
        }
    }
}
