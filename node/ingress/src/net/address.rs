//! The address of an upstream, as the node that runs it has reported it.

use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::str::FromStr;

use crate::config::Endpoint;

/// An IP address or a node's host name, with a port. A name is resolved for each new connection,
/// because a node may change its address and new connections are rare.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Address {
    Ip(SocketAddr),
    Named(Endpoint),
}

impl FromStr for Address {
    type Err = crate::config::EndpointError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.parse() {
            Ok(address) => Ok(Self::Ip(address)),
            Err(_) => text.parse().map(Self::Named),
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ip(address) => address.fmt(f),
            Self::Named(endpoint) => endpoint.fmt(f),
        }
    }
}

impl Address {
    /// Connects to the first resolved address that accepts.
    pub(crate) async fn connect(&self) -> io::Result<tokio::net::TcpStream> {
        match self {
            Self::Ip(address) => tokio::net::TcpStream::connect(address).await,
            Self::Named(node) => tokio::net::TcpStream::connect((node.host(), node.port())).await,
        }
    }

    /// Returns a UDP socket that is connected to the first resolved address.
    pub(crate) async fn connect_udp(&self) -> io::Result<tokio::net::UdpSocket> {
        let address = match self {
            Self::Ip(address) => *address,
            Self::Named(node) => {
                let mut found = tokio::net::lookup_host((node.host(), node.port())).await?;
                found.next().ok_or(io::ErrorKind::NotFound)?
            }
        };
        let any: IpAddr = match address {
            SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        };
        let socket = tokio::net::UdpSocket::bind((any, 0)).await?;
        socket.connect(address).await?;
        Ok(socket)
    }
}
