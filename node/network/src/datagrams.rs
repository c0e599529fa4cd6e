//! The UDP traffic of one client to one port, whichever node that is on.

use std::io;

use rustix::net::SendFlags;
use tokio::net::{UdpSocket, lookup_host};

use crate::{
    flows::{self, Flow},
    sockets::connect_udp,
};

#[derive(Debug)]
pub enum Datagrams {
    Socket(UdpSocket),
    Tunnel(Flow),
}

impl Datagrams {
    pub(crate) async fn direct(host: &str, port: u16) -> io::Result<Self> {
        let address = lookup_host((host, port)).await?.next();
        connect_udp(address.ok_or(io::ErrorKind::NotFound)?).map(Self::Socket)
    }

    /// Returns false if the datagram was dropped, because it is too large or the queue is full.
    ///
    /// # Errors
    /// If an earlier datagram has found the port closed or its machine unreachable.
    pub fn send(&self, datagram: &[u8]) -> io::Result<bool> {
        let sent = match self {
            Self::Socket(socket) => rustix::net::send(socket, datagram, SendFlags::empty())
                .map(drop)
                .map_err(io::Error::from),
            Self::Tunnel(flow) => flow.send(datagram),
        };
        match sent {
            Err(error) if is_too_large(&error) || error.kind() == io::ErrorKind::WouldBlock => {
                Ok(false)
            }
            sent => sent.map(|()| true),
        }
    }

    /// Passes the next reply to `take`.
    ///
    /// # Errors
    /// As [`Self::send`].
    pub async fn receive(&self, mut take: impl FnMut(&[u8])) -> io::Result<()> {
        match self {
            Self::Socket(socket) => loop {
                match flows::receive(socket, &mut take).await {
                    Err(error) if is_too_large(&error) => {}
                    result => return result,
                }
            },
            Self::Tunnel(flow) => flow.receive().await.map(|reply| take(&reply)),
        }
    }
}

fn is_too_large(error: &io::Error) -> bool {
    error.raw_os_error() == Some(libc::EMSGSIZE)
}
