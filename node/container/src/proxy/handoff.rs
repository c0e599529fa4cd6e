//! The server of [`fleet_network::handoff`], which passes connections to the program to the ingress
//! and the gateway of this node. Other keepers get the container's network from it, for a short path.

use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use fleet_network::sockets::{CONNECT_TIMEOUT, ERROR_PAUSE, within};
use fleet_network::unix_socket;
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpStream, UnixListener, UnixStream};
use tokio::sync::watch;

use super::readiness::connect_address;

/// Asks for the network namespace. An older keeper reads it as port 0, and fails to connect.
const NETWORK: [u8; 3] = [0, 0, 1];
/// A keeper does not answer while it is frozen for a snapshot.
const NETWORK_TIMEOUT: Duration = Duration::from_millis(250);

pub(super) struct Handoff {
    listener: UnixListener,
    path: PathBuf,
}

impl Handoff {
    pub(super) fn bind(path: PathBuf) -> io::Result<Self> {
        let listener = unix_socket::listen(&path)?;
        Ok(Self { listener, path })
    }

    pub(super) async fn accept(&self) -> io::Result<UnixStream> {
        Ok(self.listener.accept().await?.0)
    }

    /// Serves the socket on which the client names the port, until `stop` closes.
    pub(super) async fn serve_any_port(self, short_paths: bool, mut stop: watch::Receiver<()>) {
        // Admin interfaces rely on being unreachable if they listen only on loopback.
        let own = connect_address(Ipv4Addr::UNSPECIFIED.into()).ok();
        let Some(own) = own.filter(|address| !address.is_loopback()) else {
            return;
        };
        loop {
            tokio::select! {
                client = self.accept() => match client {
                    Ok(client) => {
                        tokio::spawn(within(CONNECT_TIMEOUT, any_port(client, own, short_paths)));
                    }
                    Err(_) => tokio::time::sleep(ERROR_PAUSE).await,
                },
                _ = stop.changed() => return,
            }
        }
    }
}

impl Drop for Handoff {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
    }
}

async fn any_port(mut client: UnixStream, address: IpAddr, short_paths: bool) -> io::Result<()> {
    let mut request = [0; NETWORK.len()];
    let length = client.read(&mut request).await?;
    if short_paths && request[..length] == NETWORK {
        return unix_socket::send_socket(&client, fs::File::open("/proc/thread-self/ns/net")?);
    }
    let port = u16::from_be_bytes([request[0], request[1]]);
    let program = TcpStream::connect((address, port)).await?;
    program.set_nodelay(true)?;
    unix_socket::send_socket(&client, program)
}

/// Returns the network namespace of another keeper's container, if it accepts short paths now.
pub(super) async fn network_of(keeper: &Path) -> Option<OwnedFd> {
    let keeper = unix_socket::connect(keeper).await.ok()?;
    unix_socket::send(&keeper, &NETWORK, &[]).ok()?;
    within(NETWORK_TIMEOUT, unix_socket::receive_socket(&keeper))
        .await
        .ok()?
}
