//! Creates TCP and UDP sockets.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use rustix::net::{AddressFamily, SocketFlags, SocketType, accept_with, socket_with, sockopt};
use tokio::net::{TcpListener, TcpSocket, TcpStream, UdpSocket};

/// Connecting takes time only while the server's backlog is full, or its machine is overloaded or
/// unreachable.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause after an error. Errors such as a lack of descriptors persist, and would otherwise
/// cause a busy loop.
pub const ERROR_PAUSE: Duration = Duration::from_millis(50);
/// The connect timeout while another target is left to try. It allows for one lost SYN.
pub const FAILOVER_TIMEOUT: Duration = Duration::from_secs(2);
/// One connection tries at most this many targets.
const MAX_ATTEMPTS: usize = 5;

/// Keep-alive probes release the connections of a machine that has disappeared, and keep idle ones
/// in the tables of firewalls.
pub const KEEPALIVE: Keepalive = Keepalive {
    idle: Duration::from_secs(30),
    interval: Duration::from_secs(10),
    probes: 9,
};

#[derive(Clone, Copy, Debug)]
pub struct Keepalive {
    pub idle: Duration,
    pub interval: Duration,
    pub probes: u32,
}

impl Keepalive {
    /// Also sets `TCP_NODELAY`. Accepted connections inherit the options of their listener.
    pub fn apply(self, socket: impl AsFd) -> io::Result<()> {
        sockopt::set_tcp_nodelay(&socket, true)?;
        sockopt::set_socket_keepalive(&socket, true)?;
        sockopt::set_tcp_keepidle(&socket, self.idle)?;
        sockopt::set_tcp_keepintvl(&socket, self.interval)?;
        Ok(sockopt::set_tcp_keepcnt(&socket, self.probes)?)
    }
}

/// Returns `host` if it is `localhost` or an IP address of this machine, and otherwise the wildcard
/// address: the node may be behind NAT, and a name may resolve differently on other nodes.
#[must_use]
pub fn listen_address(host: &str) -> IpAddr {
    let own = match host.trim_matches(['[', ']']) {
        "localhost" => Some(Ipv4Addr::LOCALHOST.into()),
        host => host.parse().ok(),
    };
    let exists = |address: &IpAddr| {
        let error = std::net::UdpSocket::bind((*address, 0)).err();
        let errno = error.and_then(|error| error.raw_os_error());
        !matches!(errno, Some(libc::EADDRNOTAVAIL | libc::EAFNOSUPPORT))
    };
    let mut candidates = own.into_iter().chain([Ipv6Addr::UNSPECIFIED.into()]);
    candidates
        .find(exists)
        .unwrap_or(Ipv4Addr::UNSPECIFIED.into())
}

/// Returns where this machine reaches a socket that is bound to [`listen_address`].
#[must_use]
pub fn local_address(host: &str) -> IpAddr {
    let own = Some(listen_address(host)).filter(|address| !address.is_unspecified());
    own.unwrap_or(Ipv4Addr::LOCALHOST.into())
}

pub fn bind_tcp(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = TcpSocket::from_std_stream(open(address, SocketType::STREAM)?.into());
    KEEPALIVE.apply(&socket)?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}

/// Returns a socket with which a server at `target` sees a client at the local address `source`.
pub fn tcp_from(source: IpAddr, target: SocketAddr) -> io::Result<TcpSocket> {
    let socket = TcpSocket::from_std_stream(open(target, SocketType::STREAM)?.into());
    socket.set_nodelay(true)?;
    // Otherwise the kernel chooses the same address, and finds a port faster.
    if source != target.ip() {
        socket.bind((source, 0).into())?;
    }
    Ok(socket)
}

pub fn bind_udp(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = open(address, SocketType::DGRAM)?;
    rustix::net::bind(&socket, &address)?;
    UdpSocket::from_std(socket.into())
}

pub(crate) fn connect_udp(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = open(address, SocketType::DGRAM)?;
    rustix::net::connect(&socket, &address)?;
    UdpSocket::from_std(socket.into())
}

/// Returns a socket for the family of `address`.
pub(crate) fn open(address: SocketAddr, kind: SocketType) -> io::Result<OwnedFd> {
    let family = match address {
        SocketAddr::V4(_) => AddressFamily::INET,
        SocketAddr::V6(_) => AddressFamily::INET6,
    };
    let socket = socket_with(
        family,
        kind,
        SocketFlags::NONBLOCK | SocketFlags::CLOEXEC,
        None,
    )?;
    if address.is_ipv6() {
        sockopt::set_ipv6_v6only(&socket, false)?;
    }
    Ok(socket)
}

/// Accepts connections until `stop` completes, and then those in the backlog: a program may
/// connect, write and exit before its connection is accepted.
pub async fn accept_until(
    listener: TcpListener,
    stop: impl Future,
    mut serve: impl FnMut(TcpStream),
) {
    let accept = async {
        loop {
            match listener.accept().await {
                Ok((stream, _)) => serve(stream),
                Err(_) => tokio::time::sleep(ERROR_PAUSE).await,
            }
        }
    };
    tokio::select! {
        () = accept => {}
        _ = stop => {}
    }
    while let Ok(socket) = accept_with(&listener, SocketFlags::NONBLOCK | SocketFlags::CLOEXEC) {
        TcpStream::from_std(socket.into())
            .into_iter()
            .for_each(&mut serve);
    }
}

/// Tries `targets` in order from the index `turn`, until one accepts.
pub(crate) async fn connect_to_any<'a, T, S, F>(
    targets: &'a [T],
    turn: usize,
    connect: impl Fn(&'a T) -> F,
) -> io::Result<(&'a T, S)>
where
    F: Future<Output = io::Result<S>>,
{
    let attempts = targets.len().min(MAX_ATTEMPTS);
    let mut last = io::Error::other("nothing is running");
    for attempt in 0..attempts {
        let limit = match attempt + 1 == attempts {
            true => CONNECT_TIMEOUT,
            false => FAILOVER_TIMEOUT,
        };
        let target = &targets[turn.wrapping_add(attempt) % targets.len()];
        match within(limit, connect(target)).await {
            Ok(stream) => return Ok((target, stream)),
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// Fails with `TimedOut` after `limit`.
pub async fn within<T>(
    limit: Duration,
    work: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    tokio::time::timeout(limit, work).await?
}
