//! A TCP port of the frontend on the node. It stays bound, but listens only while the program in the
//! container listens.

use std::io;
use std::os::fd::AsFd;

use fleet_network::sockets;
use rustix::net::Shutdown;
use tokio::net::{TcpListener, TcpSocket, TcpStream};

pub(super) struct NodePort {
    socket: TcpSocket,
    listener: Option<TcpListener>,
}

impl NodePort {
    pub(super) fn bind(host: &str, port: u16) -> io::Result<Self> {
        let socket = sockets::bind_tcp((sockets::listen_address(host), port).into())?;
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
