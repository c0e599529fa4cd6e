//! Gets connections to the containers of this node from their keepers, so that no byte passes
//! through a keeper.
//!
//! A keeper listens on a Unix socket for each of its TCP ports of the node, where the client sends
//! nothing. On one more socket, the client sends any port of the container, in two bytes. The reply
//! is a socket that is connected inside the container. If the container refuses, the keeper closes
//! the Unix socket without a reply.
//!
//! That exchange costs more than a TCP connection. So the reply for a port of the node
//! also has the network namespace, in which the client opens its next sockets itself.

use std::{
    collections::HashMap,
    fs::File,
    io,
    net::{IpAddr, SocketAddr},
    os::fd::{AsFd as _, OwnedFd},
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
    time::Duration,
};

use fleet_model::ids::FrontendId;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tokio::net::{TcpStream, UnixStream};

use crate::{
    lock, sockets,
    unix_socket::{VERSION, connect, into_tcp, receive_socket, receive_versioned, send},
};

const OWN_NAMESPACE: &str = "/proc/thread-self/ns/net";
/// How long a client keeps a namespace. That delays the removal of an ended container's network.
const NAMESPACE_LIFETIME: Duration = Duration::from_secs(1);

/// The client.
#[derive(Debug)]
pub(crate) struct Keepers {
    directory: PathBuf,
    /// By port of the node. A container that has given up its port has ended, and refuses.
    recent: Arc<Mutex<HashMap<u16, Arc<Program>>>>,
}

#[derive(Debug)]
struct Program {
    address: SocketAddr,
    /// The address from which the keeper connects.
    source: IpAddr,
    namespace: OwnedFd,
    own_namespace: File,
}

#[must_use]
pub fn node_port_socket(directory: &Path, port: u16) -> PathBuf {
    directory.join(port.to_string())
}

#[must_use]
pub fn any_port_socket(directory: &Path, frontend: FrontendId) -> PathBuf {
    directory.join(format!("f-{frontend}"))
}

/// Sends the keeper's reply for a port of the node. This thread must be in the container's network.
pub fn reply(client: &UnixStream, program: &TcpStream) -> io::Result<()> {
    send(
        client,
        &[VERSION],
        &[program.as_fd(), File::open(OWN_NAMESPACE)?.as_fd()],
    )
}

impl Keepers {
    pub(crate) fn new(directory: PathBuf) -> Self {
        let recent = Arc::default();
        Self { directory, recent }
    }

    /// Fails with `NotFound` if the port does not belong to a container.
    pub(crate) async fn node_port(&self, port: u16) -> io::Result<TcpStream> {
        let known = lock(&self.recent).get(&port).cloned();
        if let Some(program) = known
            && let Ok(tcp) = program.connect().await
        {
            return Ok(tcp);
        }
        let keeper = connect(&node_port_socket(&self.directory, port)).await?;
        let [socket, namespace] = receive_versioned(&keeper).await?;
        let tcp = into_tcp(socket)?;
        if let (Some(namespace), Ok(address), Ok(source), Ok(own_namespace)) = (
            namespace,
            tcp.peer_addr(),
            tcp.local_addr(),
            File::open(OWN_NAMESPACE),
        ) {
            self.remember(
                port,
                Program {
                    address,
                    source: source.ip(),
                    namespace,
                    own_namespace,
                },
            );
        }
        Ok(tcp)
    }

    pub(crate) async fn any_port(&self, frontend: FrontendId, port: u16) -> io::Result<TcpStream> {
        let keeper = connect(&any_port_socket(&self.directory, frontend)).await?;
        send(&keeper, &port.to_be_bytes(), &[])?;
        into_tcp(receive_socket(&keeper).await?)
    }

    fn remember(&self, port: u16, program: Program) {
        let recent = self.recent.clone();
        if lock(&recent).insert(port, Arc::new(program)).is_none() {
            tokio::spawn(async move {
                tokio::time::sleep(NAMESPACE_LIFETIME).await;
                lock(&recent).remove(&port);
            });
        }
    }
}

impl Program {
    async fn connect(&self) -> io::Result<TcpStream> {
        let enter =
            |namespace| move_into_link_name_space(namespace, Some(LinkNameSpaceType::Network));
        enter(self.namespace.as_fd())?;
        let socket = sockets::tcp_from(self.source, self.address);
        if let Err(error) = enter(self.own_namespace.as_fd()) {
            // The connections of other apps would lead into this container.
            tracing::error!(%error, "cannot leave the network of a container");
            std::process::abort();
        }
        socket?.connect(self.address).await
    }
}
