//! Direct connections to containers on this node.
//!
//! Each container has a port proxy, which forwards a port of the node into the container's network
//! namespace. The proxy also listens on a Unix socket named after that port. It replies to each
//! connection there with a version byte and a TCP socket that is connected inside the container, so
//! requests bypass the proxy. The server is `node/container/src/proxy/handoff.rs`.

use std::io;
use std::net::IpAddr;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};
use tokio::net::{TcpStream, UnixStream};

use crate::net::address::Address;
use crate::net::descriptor;

/// The port proxies of this node.
#[derive(Clone, Debug)]
pub struct Handoff {
    host: String,
    ip: Option<IpAddr>,
    directory: PathBuf,
}

impl Handoff {
    /// `host` is the node's advertised host, and `directory` contains the unix sockets.
    pub fn new(host: &str, directory: PathBuf) -> Self {
        Self {
            host: host.to_owned(),
            ip: host.parse().ok(),
            directory,
        }
    }

    /// Returns `None` if the upstream must be reached over TCP.
    pub(crate) async fn connect(&self, address: &Address) -> Option<TcpStream> {
        // Check the host too, because upstreams on other nodes can have the same port number.
        let port = match address {
            Address::Ip(address) if Some(address.ip()) == self.ip => address.port(),
            Address::Named(endpoint) if endpoint.host() == self.host => endpoint.port(),
            _ => return None,
        };
        request(&self.directory.join(port.to_string())).await.ok()
    }
}

async fn request(path: &Path) -> io::Result<TcpStream> {
    // Open the socket file first. If the upstream is not a container, the file does not exist and
    // this call is the only cost. The descriptor's path in /proc also fits into the 108 bytes of a
    // socket address, which `path` may not.
    let file = rustix::fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
    let proxy = UnixStream::connect(format!("/proc/self/fd/{}", file.as_raw_fd())).await?;
    let received = descriptor::receive(&proxy).await?;
    let stream = std::net::TcpStream::from(received.ok_or(io::ErrorKind::InvalidData)?);
    stream.set_nonblocking(true)?;
    TcpStream::from_std(stream)
}
