//! The server of [`fleet_network::handoff`], which passes connections to the program to the ingress
//! and the gateway of this node.

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::{fs, io};

use fleet_network::sockets::{CONNECT_TIMEOUT, ERROR_PAUSE, within};
use fleet_network::unix_socket;
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpStream, UnixListener, UnixStream};
use tokio::sync::watch;

use super::readiness::connect_address;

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
    pub(super) async fn serve_any_port(self, mut stop: watch::Receiver<()>) {
        // Admin interfaces rely on being unreachable if they listen only on loopback.
        let own = connect_address(Ipv4Addr::UNSPECIFIED.into()).ok();
        let Some(own) = own.filter(|address| !address.is_loopback()) else {
            return;
        };
        loop {
            tokio::select! {
                client = self.accept() => match client {
                    Ok(client) => drop(tokio::spawn(within(CONNECT_TIMEOUT, any_port(client, own)))),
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

async fn any_port(mut client: UnixStream, address: IpAddr) -> io::Result<()> {
    let program = TcpStream::connect((address, client.read_u16().await?)).await?;
    program.set_nodelay(true)?;
    unix_socket::send_socket(&client, program)
}
