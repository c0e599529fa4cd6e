//! Passes connections to the ingress of the same node, so its requests bypass the proxy that
//! forwards a port of the node (the node port) into the container.
//!
//! The ingress connects to a unix socket named after the node port and sends nothing. The reply
//! is one byte, the protocol version, with a TCP connection to the container as `SCM_RIGHTS`. If
//! the container refuses the connection, the proxy closes the unix socket without a reply. The
//! other end is `node/ingress/src/proxy/upstream/handoff.rs`.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use tokio::net::{TcpStream, UnixListener, UnixStream};

use crate::unix_socket::{send_descriptor, short_path};

const VERSION: u8 = 1;

pub(super) struct Handoff {
    listener: UnixListener,
    path: PathBuf,
}

impl Handoff {
    pub(super) fn bind(directory: &Path, node_port: u16) -> io::Result<Self> {
        let mut builder = DirBuilder::new();
        builder.recursive(true).mode(0o700).create(directory)?;
        let path = directory.join(node_port.to_string());
        // A killed proxy leaves its socket file behind.
        let _ = fs::remove_file(&path);
        let directory = File::open(directory)?;
        let listener = UnixListener::bind(short_path(&directory).join(node_port.to_string()))?;
        fs::set_permissions(&path, Permissions::from_mode(0o600))?;
        Ok(Self { listener, path })
    }

    pub(super) async fn accept(&self) -> io::Result<UnixStream> {
        Ok(self.listener.accept().await?.0)
    }
}

impl Drop for Handoff {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
    }
}

/// Sends `connection` to the ingress. This never blocks, because one byte always fits into a new
/// socket. After an error the ingress falls back to the node port.
pub(super) fn send(client: &UnixStream, connection: &TcpStream) {
    let _ = send_descriptor(client, VERSION, connection.as_fd());
}
