//! Requests to the gateway of this node, one for each connection to its Unix socket.
//!
//! Keepers are not upgraded while they run, so every later gateway must understand these requests.

use std::{
    io,
    os::fd::{AsFd as _, BorrowedFd},
    path::Path,
    time::Duration,
};

use fleet_model::ids::{FrontendId, NodeId};
use fleet_wire::Wire;
use tokio::{
    io::AsyncReadExt as _,
    net::{TcpStream, UnixStream},
    time::{Instant, sleep},
};

use crate::{sockets::ERROR_PAUSE, unix_socket};

/// How long a request is repeated while the gateway restarts.
const RESTART_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Wire)]
pub(crate) enum LocalRequest {
    /// Relay the attached socket. The reply is one byte, before anything is read from that socket.
    #[wire(1)]
    Link(Connect),
    /// Open a TCP connection to a gateway that has no direct path. The reply is its socket.
    #[wire(2)]
    Indirect(NodeId),
    /// Read the table of frontends. The reply is one byte, if the loopback ports of this one are open.
    #[wire(3)]
    Reload(FrontendId),
}

/// What a process has connected to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Wire)]
pub struct Connect {
    #[wire(1)]
    pub caller: FrontendId,
    /// The name of one of the caller's destinations.
    #[wire(2)]
    pub destination: String,
    #[wire(3)]
    pub port: u16,
}

/// Passes a connection of a container to the gateway, which relays it from then on.
pub async fn pass(gateway: &Path, connect: Connect, program: &TcpStream) -> io::Result<()> {
    confirmed(gateway, &LocalRequest::Link(connect), Some(program.as_fd())).await
}

/// Waits until the gateway listens on the loopback ports of a frontend.
pub async fn reload(gateway: &Path, frontend: FrontendId) -> io::Result<()> {
    confirmed(gateway, &LocalRequest::Reload(frontend), None).await
}

pub(crate) async fn indirect(gateway: &Path, node: NodeId) -> io::Result<TcpStream> {
    repeat(|| async {
        let stream = send(gateway, &LocalRequest::Indirect(node), None).await?;
        unix_socket::into_tcp(unix_socket::receive_socket(&stream).await?)
    })
    .await
}

async fn confirmed(
    gateway: &Path,
    request: &LocalRequest,
    socket: Option<BorrowedFd<'_>>,
) -> io::Result<()> {
    repeat(|| async { send(gateway, request, socket).await?.read_u8().await })
        .await
        .map(drop)
}

async fn repeat<T, F: Future<Output = io::Result<T>>>(attempt: impl Fn() -> F) -> io::Result<T> {
    let deadline = Instant::now() + RESTART_TIMEOUT;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < deadline => sleep(ERROR_PAUSE).await,
            result => return result,
        }
    }
}

async fn send(
    gateway: &Path,
    request: &LocalRequest,
    socket: Option<BorrowedFd<'_>>,
) -> io::Result<UnixStream> {
    let stream = unix_socket::connect(gateway).await?;
    unix_socket::send(&stream, &request.encode(), socket.as_slice())?;
    Ok(stream)
}
