//! A client socket, with or without TLS.

use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::BytesMut;
use fleet_trust::WebStream;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustls::ProtocolVersion;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::net::TcpStream;
use tokio_util::either::Either;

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

/// The TLS session is boxed, because it takes a kilobyte that plain connections do not need.
pub(crate) type ClientStream = Either<TcpStream, Box<WebStream>>;

/// Returns `None` for plain HTTP.
pub(crate) fn tls_version(stream: &ClientStream) -> Option<&'static str> {
    let Either::Right(tls) = stream else {
        return None;
    };
    match tls.get_ref().1.protocol_version()? {
        ProtocolVersion::TLSv1_2 => Some("TLSv1.2"),
        ProtocolVersion::TLSv1_3 => Some("TLSv1.3"),
        _ => None,
    }
}

pub(crate) fn tcp(stream: &ClientStream) -> &TcpStream {
    match stream {
        Either::Left(plain) => plain,
        Either::Right(tls) => tls.get_ref().0,
    }
}

impl PeerClosed for ClientStream {
    fn peer_closed(&self) -> bool {
        let closed = PollFlags::RDHUP | PollFlags::HUP | PollFlags::ERR;
        let mut fds = [PollFd::new(tcp(self), closed)];
        let polled = poll(&mut fds, Some(&Timespec::default()));
        polled.is_ok() && fds[0].revents().intersects(closed)
    }
}
