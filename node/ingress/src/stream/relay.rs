//! Copies bytes in both directions between two TCP connections.
//!
//! The end of one direction is passed on, and the other continues (half-close). A connection holds
//! a buffer only while the receiver is slower than the sender, so idle connections are cheap.

use std::io;
use std::mem::MaybeUninit;
use std::pin::pin;
use std::time::Duration;

use rustix::net::{RecvFlags, Shutdown};
use tokio::io::Interest;
use tokio::net::TcpStream;

use crate::net::idle::Idle;
use crate::observe::PortStats;

const READ_SIZE: usize = 64 << 10;

/// Returns when both directions have ended.
///
/// # Errors
/// If a connection fails, or no data moves for `idle_timeout`.
pub(super) async fn relay(
    client: &TcpStream,
    upstream: &TcpStream,
    stats: &PortStats,
    idle_timeout: Duration,
) -> io::Result<()> {
    let idle = Idle::new();
    let mut up = pin!(copy(client, upstream, |bytes| {
        stats.received.add(bytes);
        idle.reset();
    }));
    let mut down = pin!(copy(upstream, client, |bytes| {
        stats.sent.add(bytes);
        idle.reset();
    }));
    let both = async {
        tokio::select! {
            result = &mut up => {
                result?;
                unless_failed(client, down).await
            }
            result = &mut down => {
                result?;
                unless_failed(upstream, up).await
            }
        }
    };
    tokio::select! {
        result = both => result,
        () = idle.elapsed(idle_timeout) => Err(io::ErrorKind::TimedOut.into()),
    }
}

/// Runs the remaining direction. `ended` is no longer read, so only this detects that its peer has
/// gone, which keepalive probes reveal.
async fn unless_failed(
    ended: &TcpStream,
    remaining: impl Future<Output = io::Result<()>>,
) -> io::Result<()> {
    tokio::select! {
        biased;
        result = remaining => result,
        _ = ended.ready(Interest::ERROR) => Err(io::ErrorKind::ConnectionReset.into()),
    }
}

async fn copy(from: &TcpStream, to: &TcpStream, count: impl Fn(usize)) -> io::Result<()> {
    loop {
        // Unlike `readable`, `async_io` yields to other tasks while data keeps arriving.
        let moved = from.async_io(Interest::READABLE, || forward(from, to));
        let Some((written, rest)) = moved.await? else {
            return Ok(rustix::net::shutdown(to, Shutdown::Write)?);
        };
        count(written);
        let mut rest = rest.as_slice();
        while !rest.is_empty() {
            to.writable().await?;
            let written = try_write(to, rest)?;
            count(written);
            rest = &rest[written..];
        }
    }
}

/// Reads once, and writes as much as `to` accepts. Returns that number and the remaining bytes, or
/// `None` at the end of the stream.
fn forward(from: &TcpStream, to: &TcpStream) -> io::Result<Option<(usize, Vec<u8>)>> {
    let mut buffer = [const { MaybeUninit::uninit() }; READ_SIZE];
    let ((bytes, _), _) = rustix::net::recv(from, &mut buffer, RecvFlags::empty())?;
    if bytes.is_empty() {
        return Ok(None);
    }
    let written = try_write(to, bytes)?;
    Ok(Some((written, bytes[written..].to_vec())))
}

fn try_write(to: &TcpStream, bytes: &[u8]) -> io::Result<usize> {
    match to.try_write(bytes) {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(0),
        result => result,
    }
}
