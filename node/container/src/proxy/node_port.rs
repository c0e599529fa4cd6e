//! The frontend's port on the node. It stays bound, but listens only while the program in the
//! container listens.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::AsFd;
use std::time::Duration;

use rustix::net::{Shutdown, sockopt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

/// Keep-alive probes release the connections of a machine that has disappeared.
const KEEPALIVE: Duration = Duration::from_secs(30);

pub(super) struct NodePort {
    socket: TcpSocket,
    listener: Option<TcpListener>,
}

impl NodePort {
    /// Binds `host` if it is an address of this machine, and otherwise all addresses: the node may
    /// be behind NAT, and a name may resolve differently on other nodes.
    pub(super) fn bind(host: &str, port: u16) -> io::Result<Self> {
        let address = match host.trim_matches(['[', ']']) {
            "localhost" => Some(Ipv4Addr::LOCALHOST.into()),
            host => host.parse().ok(),
        };
        for address in address.into_iter().chain([Ipv6Addr::UNSPECIFIED.into()]) {
            let result = Self::bind_address(address, port);
            let errno = result.as_ref().err().and_then(io::Error::raw_os_error);
            if !matches!(errno, Some(libc::EADDRNOTAVAIL | libc::EAFNOSUPPORT)) {
                return result;
            }
        }
        Self::bind_address(Ipv4Addr::UNSPECIFIED.into(), port)
    }

    fn bind_address(address: IpAddr, port: u16) -> io::Result<Self> {
        let socket = match address {
            IpAddr::V4(_) => TcpSocket::new_v4()?,
            IpAddr::V6(_) => TcpSocket::new_v6()?,
        };
        if address.is_ipv6() {
            sockopt::set_ipv6_v6only(&socket, false)?;
        }
        socket.set_reuseaddr(true)?;
        // Accepted connections inherit these options.
        socket.set_nodelay(true)?;
        socket.set_keepalive(true)?;
        sockopt::set_tcp_keepidle(&socket, KEEPALIVE)?;
        sockopt::set_tcp_keepintvl(&socket, KEEPALIVE)?;
        socket.bind((address, port).into())?;
        let listener = None;
        Ok(Self { socket, listener })
    }

    pub(super) fn open(&mut self) -> io::Result<()> {
        if self.listener.is_none() {
            let socket = self.socket.as_fd().try_clone_to_owned()?;
            // The kernel lowers the backlog to `somaxconn`.
            rustix::net::listen(&socket, i32::MAX)?;
            self.listener = Some(TcpListener::from_std(socket.into())?);
        }
        Ok(())
    }

    pub(super) fn close(&mut self) {
        if self.listener.take().is_some() {
            // On Linux this returns a listening socket to the bound state.
            let _ = rustix::net::shutdown(&self.socket, Shutdown::Read);
        }
    }

    /// Does not complete while the port is closed.
    pub(super) async fn accept(&self) -> io::Result<TcpStream> {
        match &self.listener {
            Some(listener) => Ok(listener.accept().await?.0),
            None => std::future::pending().await,
        }
    }
}
