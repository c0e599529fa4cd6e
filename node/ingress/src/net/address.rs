//! The address of an upstream, as the node that runs it has reported it.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::str::FromStr;

use crate::config::Endpoint;

/// An IP address or a node's host name, with a port. A name is resolved for each new connection,
/// because a node may change its address and new connections are rare.
#[derive(Clone, Debug, PartialEq, Eq)]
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
}
