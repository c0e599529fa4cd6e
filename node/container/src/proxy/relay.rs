//! Copies bytes between the program in a container and its peer outside, and passes on half-closes
//! and resets.
//!
//! All connections share one buffer. A connection holds data only while its receiver is slower than
//! its sender, and does not read more until that data is sent.

use std::cell::RefCell;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use rustix::net::{RecvFlags, SendFlags, Shutdown, recv, send, shutdown};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::watch;

/// How long peers may take to receive the output of a program that has exited.
pub(super) const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);
/// Connecting takes time only while the server's backlog is full or its machine is unreachable.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause after an error. Errors such as a lack of descriptors persist, and would otherwise
/// cause a busy loop.
pub(super) const ERROR_PAUSE: Duration = Duration::from_millis(50);

thread_local! {
    pub(super) static BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; 64 << 10]);
}

/// Completes when both directions have ended or one has failed.
pub(super) struct Relay {
    peer: Side,
    program: Side,
    /// Carries no value. It is dropped when all output of the program is sent, and the owner of the
    /// sender waits for that before it exits.
    unflushed: Option<watch::Receiver<()>>,
}

struct Side {
    stream: TcpStream,
    /// Read from this side and not yet written to the other.
    pending: Vec<u8>,
    /// This side has finished sending, and the other has been notified.
    ended: bool,
}

impl Relay {
    pub(super) fn new(peer: TcpStream, program: TcpStream, unflushed: watch::Receiver<()>) -> Self {
        let side = |stream| Side {
            stream,
            pending: Vec::new(),
            ended: false,
        };
        Self {
            peer: side(peer),
            program: side(program),
            unflushed: Some(unflushed),
        }
    }

    fn poll_both(&mut self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<()>> {
        let (peer, program) = (&mut self.peer, &mut self.program);
        let input = peer.poll_copy(cx, &mut program.stream, buffer)?;
        ready!(program.poll_copy(cx, &mut peer.stream, buffer))?;
        self.unflushed = None;
        input.map(Ok)
    }
}

impl Future for Relay {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        BUFFER.with_borrow_mut(|buffer| {
            if ready!(self.poll_both(cx, buffer)).is_err() {
                self.program.drain(&self.peer.stream, buffer);
                self.peer.drain(&self.program.stream, buffer);
            }
            Poll::Ready(())
        })
    }
}

impl Drop for Relay {
    /// Sends a TCP reset to the receiver of a truncated stream. After a normal close, the receiver
    /// would assume that the stream is complete.
    fn drop(&mut self) {
        for (from, to) in [(&self.peer, &self.program), (&self.program, &self.peer)] {
            if !from.ended {
                let _ = to.stream.set_zero_linger();
            }
        }
    }
}

impl Side {
    fn poll_copy(
        &mut self,
        cx: &mut Context<'_>,
        to: &mut TcpStream,
        buffer: &mut [u8],
    ) -> Poll<io::Result<()>> {
        while !self.ended {
            if !self.pending.is_empty() {
                let written = ready!(Pin::new(&mut *to).poll_write(cx, &self.pending))?;
                self.pending = self.pending[written..].to_vec();
                continue;
            }
            let mut read = ReadBuf::new(buffer);
            ready!(Pin::new(&mut self.stream).poll_read(cx, &mut read))?;
            let data = read.filled();
            if data.is_empty() {
                shutdown(&*to, Shutdown::Write)?;
                self.ended = true;
            } else {
                self.pending = match Pin::new(&mut *to).poll_write(cx, data)? {
                    Poll::Ready(written) => data[written..].to_vec(),
                    Poll::Pending => data.to_vec(),
                };
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Forwards what arrived before a reset, as far as possible without waiting. A server that
    /// rejects an upload sends its response and then resets the connection.
    fn drain(&self, to: &TcpStream, buffer: &mut [u8]) {
        let mut data = &self.pending[..];
        while send(to, data, SendFlags::NOSIGNAL) == Ok(data.len()) {
            match recv(&self.stream, &mut *buffer, RecvFlags::empty()) {
                Ok((size @ 1.., _)) => data = &buffer[..size],
                _ => break,
            }
        }
    }
}
