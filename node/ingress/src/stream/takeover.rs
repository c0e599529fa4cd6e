//! Passes the listening sockets of balancers from an ingress process to its successor.
//!
//! Both processes then use the same sockets, so no client is refused. With `SO_REUSEPORT`, each
//! would have its own backlog, and closing the old socket would reset the connections in it.
//!
//! The serving process listens on a Unix socket. When a process of the same user connects, the
//! serving process sends it one message per listening socket and closes the connection.

use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::Path;
use std::time::Duration;

use rustix::fs::{Mode, OFlags};
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use tokio::io::Interest;
use tokio::net::{UnixListener, UnixStream};

use crate::net::descriptor;

const FILE_NAME: &str = "balancers.sock";

/// The timeout for passing all sockets, so that a frozen process cannot block the other process.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the sockets of the ingress process that listens on the Unix socket in `directory`, if
/// there is one. After an error, returns those received so far.
pub(super) async fn request(directory: &Path) -> Vec<OwnedFd> {
    let mut sockets = Vec::new();
    let receive = async {
        let (_directory, path) = short_path(directory)?;
        let stream = UnixStream::connect(path).await?;
        while let Some(socket) = descriptor::receive(&stream).await? {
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
    let (_directory, path) = short_path(directory)?;
    // The error can be ignored: unless the file was missing, `bind` fails too.
    let _ = std::fs::remove_file(&path);
    UnixListener::bind(path)
}

pub(super) async fn send(successor: UnixStream, sockets: &[impl AsFd]) -> io::Result<()> {
    if successor.peer_cred()?.uid() != rustix::process::geteuid().as_raw() {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    let all = async {
        for socket in sockets {
            let send = || send_one(&successor, socket);
            successor.async_io(Interest::WRITABLE, send).await?;
        }
        Ok(())
    };
    tokio::time::timeout(TIMEOUT, all).await?
}

fn send_one(stream: &UnixStream, socket: &impl AsFd) -> io::Result<()> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    let sockets = [socket.as_fd()];
    control.push(SendAncillaryMessage::ScmRights(&sockets));
    let data = [IoSlice::new(&[descriptor::VERSION])];
    sendmsg(stream, &data, &mut control, SendFlags::NOSIGNAL)?;
    Ok(())
}

/// Returns a path to the Unix socket in `directory` that fits into the 108 bytes of a socket
/// address. It is valid while the returned descriptor is open.
fn short_path(directory: &Path) -> io::Result<(OwnedFd, String)> {
    let directory = rustix::fs::open(directory, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
    let path = format!("/proc/self/fd/{}/{FILE_NAME}", directory.as_raw_fd());
    Ok((directory, path))
}
