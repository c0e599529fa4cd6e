//! Passes the listening sockets of balancers from an ingress process to its successor.
//!
//! Both processes then use the same sockets, so no client is refused. With `SO_REUSEPORT`, each
//! would have its own backlog, and closing the old socket would reset the connections in it.
//!
//! The serving process listens on a Unix socket. When a process of the same user connects, the
//! serving process sends it one message per listening socket and closes the connection.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::time::Duration;

use fleet_network::unix_socket;
use tokio::io::Interest;
use tokio::net::{UnixListener, UnixStream};

const FILE_NAME: &str = "balancers.sock";

/// The timeout for passing all sockets, so that a frozen process cannot block the other process.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the sockets of the ingress process that listens on the Unix socket in `directory`, if
/// there is one. After an error, returns those received so far.
pub(super) async fn request(directory: &Path) -> Vec<OwnedFd> {
    let mut sockets = Vec::new();
    let receive = async {
        let stream = unix_socket::connect(&directory.join(FILE_NAME)).await?;
        while let Some(socket) = unix_socket::receive_socket(&stream).await? {
            sockets.push(socket);
        }
        io::Result::Ok(())
    };
    let result = tokio::time::timeout(TIMEOUT, receive).await;
    tracing::debug!(
        ?result,
        count = sockets.len(),
        "requested the sockets of balancers"
    );
    sockets
}

/// Listens on the Unix socket in `directory`, which replaces that of the previous process.
pub(super) fn listen(directory: &Path) -> io::Result<UnixListener> {
    std::fs::create_dir_all(directory)?;
    unix_socket::listen(&directory.join(FILE_NAME))
}

pub(super) async fn send(successor: UnixStream, sockets: &[impl AsFd]) -> io::Result<()> {
    if successor.peer_cred()?.uid() != rustix::process::geteuid().as_raw() {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    let all = async {
        for socket in sockets {
            let send = || unix_socket::send_socket(&successor, socket);
            successor.async_io(Interest::WRITABLE, send).await?;
        }
        Ok(())
    };
    tokio::time::timeout(TIMEOUT, all).await?
}
