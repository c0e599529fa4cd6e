//! Creates the sockets of the proxies that forward connections into and out of a container's
//! network namespace.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use rustix::net::{AddressFamily, SocketFlags, SocketType, socket_with, sockopt};
use tokio::net::{TcpSocket, UdpSocket};

/// Keep-alive probes release the connections of a machine that has disappeared, and keep idle ones
/// in the tables of firewalls.
const KEEPALIVE: Duration = Duration::from_secs(30);

/// Binds `host` if it is `localhost` or an IP address of this machine, and otherwise all addresses:
/// the node may be behind NAT, and a name may resolve differently on other nodes.
pub(super) fn bind_on_node<T>(
    host: &str,
    port: u16,
    bind: fn(SocketAddr) -> io::Result<T>,
) -> io::Result<T> {
    let address = match host.trim_matches(['[', ']']) {
        "localhost" => Some(Ipv4Addr::LOCALHOST.into()),
        host => host.parse().ok(),
    };
    for address in address.into_iter().chain([Ipv6Addr::UNSPECIFIED.into()]) {
        let result = bind(SocketAddr::new(address, port));
        let errno = result.as_ref().err().and_then(io::Error::raw_os_error);
        if !matches!(errno, Some(libc::EADDRNOTAVAIL | libc::EAFNOSUPPORT)) {
            return result;
        }
    }
    bind((Ipv4Addr::UNSPECIFIED, port).into())
}

/// Returns a socket for the family of `address`. Accepted connections inherit its options.
pub(super) fn tcp(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    if address.is_ipv6() {
        sockopt::set_ipv6_v6only(&socket, false)?;
    }
    socket.set_nodelay(true)?;
    socket.set_keepalive(true)?;
    sockopt::set_tcp_keepidle(&socket, KEEPALIVE)?;
    sockopt::set_tcp_keepintvl(&socket, KEEPALIVE)?;
    Ok(socket)
}

pub(super) fn bind_tcp(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = tcp(address)?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}

pub(super) fn bind_udp(address: SocketAddr) -> io::Result<UdpSocket> {
    udp(address, |socket| rustix::net::bind(socket, &address))
}

pub(super) fn connect_udp(address: SocketAddr) -> io::Result<UdpSocket> {
    udp(address, |socket| rustix::net::connect(socket, &address))
}

fn udp(
    address: SocketAddr,
    set_up: impl FnOnce(&std::net::UdpSocket) -> rustix::io::Result<()>,
) -> io::Result<UdpSocket> {
    let family = match address {
        SocketAddr::V4(_) => AddressFamily::INET,
        SocketAddr::V6(_) => AddressFamily::INET6,
    };
    let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
    let socket = socket_with(family, SocketType::DGRAM, flags, None)?.into();
    if address.is_ipv6() {
        sockopt::set_ipv6_v6only(&socket, false)?;
    }
    set_up(&socket)?;
    UdpSocket::from_std(socket)
}
