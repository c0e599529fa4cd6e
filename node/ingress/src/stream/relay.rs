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

use crate::net::idle::IdleTimer;
use crate::observe::PortStats;

const READ_SIZE: usize = 64 << 10;
/// The time that a receiver has for the last bytes of a connection that was reset.
const LAST_BYTES_TIMEOUT: Duration = Duration::from_secs(1);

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
    let idle = IdleTimer::new();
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
            result = &mut up => finish(result, client, upstream, down).await,
            result = &mut down => finish(result, upstream, client, up).await,
        }
    };
    tokio::select! {
        result = both => result,
        () = idle.elapsed(idle_timeout) => Err(io::ErrorKind::TimedOut.into()),
    }
}

/// Passes on the `result` of the direction that has ended first, and runs the `remaining` one.
async fn finish(
    result: io::Result<()>,
    from: &TcpStream,
    to: &TcpStream,
    remaining: impl Future<Output = io::Result<()>>,
) -> io::Result<()> {
    if let Err(error) = result.and_then(|()| close(to)) {
        // If the peer of `to` has reset its connection, it may first have sent a message that
        // explains why. Forward that message.
        if to.peer_addr().is_err() {
            let _ = tokio::time::timeout(LAST_BYTES_TIMEOUT, remaining).await;
        }
        return Err(error);
    }
    tokio::select! {
        biased;
        result = remaining => result.and_then(|()| close(from)),
        // Failed keepalive probes set an error on `from` if its peer has disappeared. `from` is no
        // longer read, so only this branch detects that error.
        _ = from.ready(Interest::ERROR) => Err(io::ErrorKind::ConnectionReset.into()),
    }
}

fn close(to: &TcpStream) -> io::Result<()> {
    Ok(rustix::net::shutdown(to, Shutdown::Write)?)
}

async fn copy(from: &TcpStream, to: &TcpStream, count: impl Fn(usize)) -> io::Result<()> {
    loop {
        // Unlike `readable`, `async_io` yields to other tasks while data keeps arriving.
        let moved = from.async_io(Interest::READABLE, || forward(from, to));
        let Some((written, rest)) = moved.await? else {
            return Ok(());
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
