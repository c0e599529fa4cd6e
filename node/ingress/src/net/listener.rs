//! Listening TCP sockets for clients.

use std::io;
use std::net::TcpListener;
use std::time::Duration;

use rustix::net::Shutdown;
use socket2::{SockFilter, SockRef};

use crate::limit;

/// The pause after a failed accept, which usually means that descriptors or memory have run out.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// The time for TCP handshakes to end, which is a round trip around the world.
const HANDSHAKE_TIME: Duration = Duration::from_millis(300);

/// A classic BPF program that drops the first packet of a connection. It sees the TCP header.
const DROP_SYN: [SockFilter; 4] = [
    SockFilter::new(0x30, 0, 0, 13),       // ldb [13]: the flags
    SockFilter::new(0x45, 0, 1, 0x02),     // jset #SYN
    SockFilter::new(0x06, 0, 0, 0),        // ret #0
    SockFilter::new(0x06, 0, 0, u32::MAX), // ret #-1
];

/// The listening sockets for clients.
#[derive(Debug, Default)]
pub struct Listeners {
    pub http: Vec<TcpListener>,
    pub https: Vec<TcpListener>,
}

impl Listeners {
    pub(crate) fn duplicate(&self) -> io::Result<Vec<TcpListener>> {
        let all = self.http.iter().chain(&self.https);
        all.map(TcpListener::try_clone).collect()
    }
}

/// Makes the ports refuse connections, so that clients try another node, although the supervisor has
/// the sockets too. That would reset those that are not accepted yet, so they get time for it first.
pub(crate) async fn close(listeners: &[TcpListener], stop_accepting: impl FnOnce()) {
    let filter = |it| SockRef::from(it).attach_filter(&DROP_SYN);
    if let Err(error) = listeners.iter().try_for_each(filter) {
        tracing::warn!(%error, "new connections may be reset when the ports close");
    }
    tokio::time::sleep(HANDSHAKE_TIME).await;
    stop_accepting();
    for listener in listeners {
        if let Err(error) = rustix::net::shutdown(listener, Shutdown::Both) {
            tracing::warn!(%error, "a port stays open until the node has stopped");
        }
    }
}

/// Sets the socket options, and registers the socket with the runtime.
pub(crate) fn prepare(listener: TcpListener) -> io::Result<tokio::net::TcpListener> {
    listener.set_nonblocking(true)?;
    // It fails unless `fleetd stop` was interrupted after `close`.
    let _ = SockRef::from(&listener).detach_filter();
    // Use the largest backlog that the kernel allows (`somaxconn`), also for sockets that did not
    // come from the supervisor.
    rustix::net::listen(&listener, i32::MAX)?;
    // Accepted connections inherit these options.
    limit::CLIENT_KEEPALIVE.apply(&listener)?;
    tokio::net::TcpListener::from_std(listener)
}

/// Logs an error of a listening socket, and pauses so that a persistent error causes no busy loop.
pub(crate) async fn back_off(error: &io::Error) {
    tracing::warn!(%error, "failed to accept a connection");
    tokio::time::sleep(ACCEPT_BACKOFF).await;
}
