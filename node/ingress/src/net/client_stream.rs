//! A client socket, with or without TLS.

use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::BytesMut;
use fleet_trust::WebStream;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::net::TcpStream;

use super::maybe_tls::MaybeTls;
use super::write_timeout::PeerClosed;

/// The read buffer is on the stack, so an idle connection needs no memory for it.
const READ_SIZE: usize = 32 << 10;

/// Appends the available bytes to `into`, and allocates only as much as they need, because most
/// connections are idle. Returns the number of bytes read.
pub(crate) fn poll_read_unbuffered(
    from: &mut (impl AsyncRead + Unpin),
    cx: &mut Context<'_>,
    into: &mut BytesMut,
) -> Poll<io::Result<usize>> {
    let mut buffer = [const { MaybeUninit::uninit() }; READ_SIZE];
    let mut read = ReadBuf::uninit(&mut buffer);
    ready!(Pin::new(from).poll_read(cx, &mut read))?;
    into.extend_from_slice(read.filled());
    Poll::Ready(Ok(read.filled().len()))
}

pub(crate) type ClientStream = MaybeTls<WebStream>;

impl ClientStream {
    /// Returns the TLS version, or `None` for plain HTTP.
    pub(crate) fn tls(&self) -> Option<&'static str> {
        match self {
            Self::Plain(_) => None,
            Self::Tls(stream) => stream.version(),
        }
    }

    pub(crate) fn tcp(&self) -> &TcpStream {
        match self {
            Self::Plain(stream) => stream,
            Self::Tls(stream) => stream.tcp(),
        }
    }
}

impl PeerClosed for ClientStream {
    fn peer_closed(&self) -> bool {
        let closed = PollFlags::RDHUP | PollFlags::HUP | PollFlags::ERR;
        let mut fds = [PollFd::new(self.tcp(), closed)];
        let polled = poll(&mut fds, Some(&Timespec::default()));
        polled.is_ok() && fds[0].revents().intersects(closed)
    }
}
