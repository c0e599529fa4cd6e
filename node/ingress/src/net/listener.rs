//! Listening TCP sockets for clients.

use std::io;
use std::net::TcpListener;
use std::time::Duration;

use rustix::net::sockopt;

use crate::limit;

/// The pause after a failed accept, which usually means that descriptors or memory have run out.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// The listening sockets for clients.
#[derive(Debug, Default)]
pub struct Listeners {
    pub http: Vec<TcpListener>,
    pub https: Vec<TcpListener>,
}

/// Listeners for plain HTTP only.
impl From<Vec<TcpListener>> for Listeners {
    fn from(http: Vec<TcpListener>) -> Self {
        Self {
            http,
            https: Vec::new(),
        }
    }
}

/// Sets the socket options, and registers the socket with the runtime.
pub(crate) fn prepare(listener: TcpListener) -> io::Result<tokio::net::TcpListener> {
    listener.set_nonblocking(true)?;
    // Use the largest backlog that the kernel allows (`somaxconn`), also for sockets that did not
    // come from the supervisor.
    rustix::net::listen(&listener, i32::MAX)?;
    // Accepted connections inherit these options.
    sockopt::set_tcp_nodelay(&listener, true)?;
    sockopt::set_socket_keepalive(&listener, true)?;
    sockopt::set_tcp_keepidle(&listener, limit::CLIENT_KEEPALIVE_IDLE)?;
    sockopt::set_tcp_keepintvl(&listener, limit::CLIENT_KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepcnt(&listener, limit::CLIENT_KEEPALIVE_PROBES)?;
    tokio::net::TcpListener::from_std(listener)
}

/// Logs an error of a listening socket, and pauses so that a persistent error causes no busy loop.
pub(crate) async fn back_off(error: &io::Error) {
    tracing::warn!(%error, "failed to accept a connection");
    tokio::time::sleep(ACCEPT_BACKOFF).await;
}
