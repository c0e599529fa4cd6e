//! Gets connections to the containers of this node from their keepers, so that no byte passes
//! through a keeper.
//!
//! A keeper listens on a Unix socket for each of its TCP ports of the node, where the client sends
//! nothing. On one more socket, the client sends any port of the container, in two bytes. The reply
//! is a socket that is connected inside the container. If the container refuses, the keeper closes
//! the Unix socket without a reply.

use std::{
    io,
    path::{Path, PathBuf},
};

use fleet_model::ids::FrontendId;
use tokio::net::TcpStream;

use crate::unix_socket::{connect, into_tcp, receive_socket, send};

#[must_use]
pub fn node_port_socket(directory: &Path, port: u16) -> PathBuf {
    directory.join(port.to_string())
}

#[must_use]
pub fn any_port_socket(directory: &Path, frontend: FrontendId) -> PathBuf {
    directory.join(format!("f-{frontend}"))
}

/// Fails with `NotFound` if the port does not belong to a container.
pub(crate) async fn node_port(directory: &Path, port: u16) -> io::Result<TcpStream> {
    let keeper = connect(&node_port_socket(directory, port)).await?;
    into_tcp(receive_socket(&keeper).await?)
}

pub(crate) async fn any_port(
    directory: &Path,
    frontend: FrontendId,
    port: u16,
) -> io::Result<TcpStream> {
    let keeper = connect(&any_port_socket(directory, frontend)).await?;
    send(&keeper, &port.to_be_bytes(), None)?;
    into_tcp(receive_socket(&keeper).await?)
}
