//! Frames on a TLS connection between two nodes. A frame is its [`Kind`], the length of its payload
//! in three bytes, and the payload.
//!
//! This module drives rustls itself, because tokio-rustls makes one system call for each 4 KiB that
//! it reads. All methods can be cancelled and called again.

use std::{
    cell::Cell,
    future::poll_fn,
    io::{self, BufRead as _, IoSlice, Write as _},
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::{Buf as _, BytesMut};
use fleet_wire::Wire;
use rustix::net::RecvFlags;
use tokio::{
    io::{Interest, ReadBuf},
    net::TcpStream,
};
use tokio_util::io::poll_read_buf;

use crate::protocol::{Answer, Request, Verdict};

const HEADER: usize = 4;
/// The size of one read from the socket, and of the output that may wait for it.
const BUFFER_SIZE: usize = 64 << 10;
/// With its header, this fills exactly four TLS records.
pub(crate) const MAX_DATA: usize = BUFFER_SIZE - HEADER;
/// Enough for the largest datagram.
const MAX_MESSAGE: usize = 65 << 10;

thread_local! {
    /// The last receive buffer that was emptied. It is still in the cache of the CPU.
    static SPARE: Cell<BytesMut> = Cell::default();
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Message = 1,
    Data = 2,
    /// The sender has no more data for this stream. There is no frame for a reset: the connection
    /// closes before this one.
    End = 3,
}

#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) tcp: TcpStream,
    tls: Box<rustls::Connection>,
    /// Read from the socket, and not decrypted yet. An idle connection has no buffer.
    received: BytesMut,
    /// The part of a header or of a message that has arrived.
    partial: Vec<u8>,
    /// The frame that is being read, and the bytes that are left of it.
    frame: Option<(Kind, usize)>,
    /// The bytes that were queued since the last complete flush.
    queued: usize,
}

impl Connection {
    pub(crate) fn new((tcp, mut tls): (TcpStream, rustls::Connection)) -> Self {
        // A frame must be accepted as a whole. `poll_ready` limits the buffer instead.
        tls.set_buffer_limit(None);
        Self {
            tcp,
            tls: Box::new(tls),
            received: BytesMut::new(),
            partial: Vec::new(),
            frame: None,
            queued: 0,
        }
    }

    pub(crate) async fn ask(mut self, request: Request) -> io::Result<(Self, Verdict)> {
        self.send(&request).await?;
        let Answer { verdict } = self.receive().await?;
        Ok((self, verdict))
    }

    pub(crate) async fn send(&mut self, message: &impl Wire) -> io::Result<()> {
        self.queue(Kind::Message, &message.encode())?;
        poll_fn(|cx| self.poll_flush(cx)).await
    }

    pub(crate) async fn receive<T: Wire>(&mut self) -> io::Result<T> {
        poll_fn(|cx| self.poll_receive(cx)).await
    }

    /// Waits until another frame may be queued.
    pub(crate) fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.queued < BUFFER_SIZE {
            true => Poll::Ready(Ok(())),
            false => self.poll_flush(cx),
        }
    }

    pub(crate) fn queue(&mut self, kind: Kind, payload: &[u8]) -> io::Result<()> {
        let header = ((kind as u32) << 24 | payload.len() as u32).to_be_bytes();
        let frame = [IoSlice::new(&header), IoSlice::new(payload)];
        self.queued += self.tls.writer().write_vectored(&frame)?;
        Ok(())
    }

    pub(crate) fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.tls.wants_write() {
            match self.tls.write_tls(&mut Socket(&self.tcp)) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    ready!(self.tcp.poll_write_ready(cx))?;
                }
                written => drop(written?),
            }
        }
        self.queued = 0;
        Poll::Ready(Ok(()))
    }

    pub(crate) fn poll_receive<T: Wire>(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<T>> {
        let (Kind::Message, length @ ..=MAX_MESSAGE) = ready!(self.poll_header(cx))? else {
            return Poll::Ready(Err(invalid()));
        };
        let bytes = ready!(self.poll_exact(cx, length))?;
        self.frame = None;
        Poll::Ready(T::decode(&bytes).map_err(|_| invalid()))
    }

    /// Reads some data of a stream. Returns false at its end.
    pub(crate) fn poll_data(
        &mut self,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<bool>> {
        Poll::Ready(match ready!(self.poll_header(cx))? {
            (Kind::End, 0) => {
                self.frame = None;
                Ok(false)
            }
            (Kind::Data, left @ 1..) => {
                let limit = left.min(into.remaining());
                let read = ready!(self.poll_plain(cx, limit, |bytes| into.put_slice(bytes)))?;
                self.frame = (read < left).then_some((Kind::Data, left - read));
                Ok(true)
            }
            _ => Err(invalid()),
        })
    }

    /// Whether it is open and has received nothing.
    pub(crate) fn is_idle(&self, use_syscall: bool) -> bool {
        let is_between_frames = self.frame.is_none() && self.partial.is_empty();
        let has_input = !self.received.is_empty() || !self.tls.wants_read();
        is_between_frames && !has_input && is_idle(&self.tcp, use_syscall)
    }

    fn poll_header(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<(Kind, usize)>> {
        if let Some(frame) = self.frame {
            return Poll::Ready(Ok(frame));
        }
        let mut header = ready!(self.poll_exact(cx, HEADER))?;
        let mut kinds = [Kind::Data, Kind::End, Kind::Message].into_iter();
        let kind = kinds
            .find(|kind| *kind as u8 == header[0])
            .ok_or_else(invalid)?;
        let length = u32::from_be_bytes([0, header[1], header[2], header[3]]);
        header.clear();
        self.partial = header;
        Poll::Ready(Ok(*self.frame.insert((kind, length as usize))))
    }

    fn poll_exact(&mut self, cx: &mut Context<'_>, length: usize) -> Poll<io::Result<Vec<u8>>> {
        let mut all = std::mem::take(&mut self.partial);
        while all.len() < length {
            let read = self.poll_plain(cx, length - all.len(), |bytes| all.extend(bytes))?;
            if read.is_pending() {
                self.partial = all;
                return Poll::Pending;
            }
        }
        Poll::Ready(Ok(all))
    }

    /// Passes at most `limit` decrypted bytes to `take`, and returns their number.
    fn poll_plain(
        &mut self,
        cx: &mut Context<'_>,
        limit: usize,
        take: impl FnOnce(&[u8]),
    ) -> Poll<io::Result<usize>> {
        loop {
            let mut reader = self.tls.reader();
            match reader.fill_buf() {
                Ok(bytes @ [_, ..]) => {
                    let count = bytes.len().min(limit);
                    take(&bytes[..count]);
                    reader.consume(count);
                    return Poll::Ready(Ok(count));
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                _ => return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into())),
            }
            if self.received.is_empty() {
                ready!(self.tcp.poll_read_ready(cx))?;
                let mut buffer = SPARE.take();
                buffer.reserve(BUFFER_SIZE);
                if poll_read_buf(Pin::new(&mut self.tcp), cx, &mut buffer)?.is_pending() {
                    SPARE.set(buffer);
                    return Poll::Pending;
                }
                self.received = buffer;
            }
            // Reading nothing reports the end of the connection to rustls.
            self.tls.read_tls(&mut (&mut self.received).reader())?;
            if self.received.is_empty() {
                SPARE.set(std::mem::take(&mut self.received));
            }
            self.tls.process_new_packets().map_err(io::Error::other)?;
        }
    }
}

/// Whether a socket is open and has no input. Without `use_syscall`, this trusts the runtime's
/// record of its readiness, which can lag behind.
pub(crate) fn is_idle(tcp: &TcpStream, use_syscall: bool) -> bool {
    let peek = || Ok(rustix::net::recv(tcp, &mut [0_u8; 1], RecvFlags::PEEK)?);
    let peeked: io::Result<_> = match use_syscall {
        true => peek(),
        false => tcp.try_io(Interest::READABLE, peek),
    };
    peeked.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
}

fn invalid() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "unexpected frame")
}

struct Socket<'a>(&'a TcpStream);

impl io::Write for Socket<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn write_vectored(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        match parts {
            // send(2) is cheaper than writev(2).
            [only] => self.write(only),
            _ => self.0.try_write_vectored(parts),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
