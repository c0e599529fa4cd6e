//! Lists the sockets of a network namespace, and resets connections. See sock_diag(7).
//!
//! The alternatives are worse: test connections would appear in the program's log, and reading
//! `/proc/net/tcp` takes milliseconds because it walks the connection table of the whole machine.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use fleet_model::port::Protocol;
use netlink_packet_core::{Emitable as _, NLM_F_ACK, NLM_F_DUMP, Parseable as _};
use netlink_packet_sock_diag::{
    AF_INET, AF_INET6, IPPROTO_TCP, IPPROTO_UDP, SOCK_DESTROY, SOCK_DIAG_BY_FAMILY, TCP_FIN_WAIT2,
    inet::{ExtensionFlags, InetRequest, InetResponse, SocketId, StateFlags, nlas::Nla},
};

use super::netlink::Socket;

pub struct Listeners(Socket);

impl Listeners {
    /// Opens a sock_diag socket in the network namespace of the calling thread.
    pub fn open() -> io::Result<Self> {
        Socket::open(rustix::net::netlink::SOCK_DIAG).map(Self)
    }

    /// Returns the local addresses of the sockets. An IPv6 socket on `::` that also accepts IPv4 is
    /// listed as `0.0.0.0`, and an IPv4-mapped address as IPv4.
    pub fn list(&self, protocol: Protocol) -> io::Result<Vec<SocketAddr>> {
        match protocol {
            Protocol::Tcp => self.in_state(IPPROTO_TCP, StateFlags::LISTEN),
            // An unconnected UDP socket has the state `CLOSE`.
            Protocol::Udp => self.in_state(IPPROTO_UDP, StateFlags::CLOSE),
        }
    }

    /// Returns each listening TCP socket, and the number of connections that it has not accepted yet.
    pub(crate) fn queues(&self) -> io::Result<Vec<(SocketAddr, u32)>> {
        let all = self.dump(IPPROTO_TCP, StateFlags::LISTEN)?;
        let queue = |socket| (local_address(socket), socket.header.recv_queue);
        Ok(all.iter().map(queue).collect())
    }

    /// Returns the local addresses of the open TCP connections, including those not accepted yet.
    pub(crate) fn connections(&self) -> io::Result<Vec<SocketAddr>> {
        self.in_state(IPPROTO_TCP, StateFlags::ESTABLISHED)
    }

    /// Whether a TCP connection with `peer` can still carry data.
    pub(crate) fn serves(&self, peer: Ipv4Addr) -> io::Result<bool> {
        Ok(!self.with_peer(peer)?.is_empty())
    }

    /// Whether the kernel has `CONFIG_INET_DIAG_DESTROY`.
    pub(crate) fn can_reset(&self) -> bool {
        self.destroy(AF_INET, SocketId::new_v4()).is_ok()
    }

    /// Aborts the TCP connections with `peer`, and sends it a reset for each.
    pub(crate) fn reset(&self, peer: Ipv4Addr) -> io::Result<()> {
        let mut result = Ok(());
        for InetResponse { header, .. } in self.with_peer(peer)? {
            result = result.and(self.destroy(header.family, header.socket_id));
        }
        result
    }

    fn destroy(&self, family: u8, id: SocketId) -> io::Result<()> {
        let request = request(family, IPPROTO_TCP, StateFlags::empty(), id);
        match self.0.query(SOCK_DESTROY, NLM_F_ACK, &request) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    fn with_peer(&self, peer: Ipv4Addr) -> io::Result<Vec<InetResponse>> {
        let mut all = self.dump(IPPROTO_TCP, !(StateFlags::LISTEN | StateFlags::TIME_WAIT))?;
        all.retain(|InetResponse { header, .. }| {
            // Its program has closed it, and all its data has arrived.
            let is_over = header.inode == 0 && header.state == TCP_FIN_WAIT2;
            !is_over && header.socket_id.destination_address.to_canonical() == peer
        });
        Ok(all)
    }

    fn in_state(&self, protocol: u8, state: StateFlags) -> io::Result<Vec<SocketAddr>> {
        let all = self.dump(protocol, state)?;
        Ok(all.iter().map(local_address).collect())
    }

    fn dump(&self, protocol: u8, states: StateFlags) -> io::Result<Vec<InetResponse>> {
        let mut all = Vec::new();
        for family in [AF_INET, AF_INET6] {
            let request = request(family, protocol, states.clone(), SocketId::new_v6());
            for reply in self.0.query(SOCK_DIAG_BY_FAMILY, NLM_F_DUMP, &request)? {
                all.push(InetResponse::parse(&reply[..]).map_err(io::Error::other)?);
            }
        }
        Ok(all)
    }
}

fn request(family: u8, protocol: u8, states: StateFlags, socket_id: SocketId) -> Vec<u8> {
    let request = InetRequest {
        family,
        protocol,
        extensions: ExtensionFlags::empty(),
        states,
        socket_id,
    };
    let mut bytes = vec![0; request.buffer_len()];
    request.emit(&mut bytes);
    bytes
}

fn local_address(socket: &InetResponse) -> SocketAddr {
    let id = &socket.header.socket_id;
    let mut address = id.source_address.to_canonical();
    if address.is_unspecified() && socket.nlas.contains(&Nla::SkV6Only(false)) {
        address = Ipv4Addr::UNSPECIFIED.into();
    }
    (address, id.source_port).into()
}
