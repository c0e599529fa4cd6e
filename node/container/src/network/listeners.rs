//! Lists the sockets of a network namespace, and resets connections. See sock_diag(7).
//!
//! The alternatives are worse: test connections would appear in the program's log, and reading
//! `/proc/net/tcp` takes milliseconds because it walks the connection table of the whole machine.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use fleet_model::port::Protocol;

use super::netlink::{Socket, attribute, field};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const SOCK_DESTROY: u16 = 21;
const TCPF_ESTABLISHED: u32 = 1 << 1;
const TCP_FIN_WAIT2: u8 = 5;
const TCPF_TIME_WAIT: u32 = 1 << 6;
/// The mask for the state `TCP_CLOSE`, which an unconnected UDP socket also has.
const TCPF_CLOSE: u32 = 1 << 7;
const TCPF_LISTEN: u32 = 1 << 10;
const INET_DIAG_SKV6ONLY: u16 = 11;
/// Size of `struct inet_diag_msg`, and the offsets of some of its fields.
const REPLY_SIZE: usize = 72;
const STATE: usize = 1;
const ID: usize = 4;
const LOCAL_PORT: usize = 4;
const LOCAL_ADDRESS: usize = 8;
const PEER_ADDRESS: usize = 24;
const RECEIVE_QUEUE: usize = 56;
const INODE: usize = 68;
/// Size of `struct inet_diag_sockid`.
const ID_SIZE: usize = 48;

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
            Protocol::Tcp => self.in_state(libc::IPPROTO_TCP, TCPF_LISTEN),
            Protocol::Udp => self.in_state(libc::IPPROTO_UDP, TCPF_CLOSE),
        }
    }

    /// Returns each listening TCP socket, and the number of connections that it has not accepted yet.
    pub(crate) fn queues(&self) -> io::Result<Vec<(SocketAddr, u32)>> {
        let all = self.dump(libc::IPPROTO_TCP, TCPF_LISTEN)?;
        all.iter()
            .map(|it| {
                Ok((
                    local_address(it)?,
                    u32::from_ne_bytes(field(it, RECEIVE_QUEUE)?),
                ))
            })
            .collect()
    }

    /// Returns the local addresses of the open TCP connections, including those not accepted yet.
    pub(crate) fn connections(&self) -> io::Result<Vec<SocketAddr>> {
        self.in_state(libc::IPPROTO_TCP, TCPF_ESTABLISHED)
    }

    /// Whether a TCP connection with `peer` can still carry data.
    pub(crate) fn serves(&self, peer: Ipv4Addr) -> io::Result<bool> {
        Ok(!self.with_peer(peer)?.is_empty())
    }

    /// Whether the kernel has `CONFIG_INET_DIAG_DESTROY`.
    pub(crate) fn can_reset(&self) -> bool {
        self.destroy(libc::AF_INET as u8, [0; ID_SIZE]).is_ok()
    }

    /// Aborts the TCP connections with `peer`, and sends it a reset for each.
    pub(crate) fn reset(&self, peer: Ipv4Addr) -> io::Result<()> {
        let all = self.with_peer(peer)?;
        let results = Vec::from_iter(all.iter().map(|it| self.destroy(it[0], field(it, ID)?)));
        results.into_iter().collect()
    }

    fn destroy(&self, family: u8, id: [u8; ID_SIZE]) -> io::Result<()> {
        let request = request(family, libc::IPPROTO_TCP, 0, id);
        match self.0.query(SOCK_DESTROY, libc::NLM_F_ACK, &request) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    fn with_peer(&self, peer: Ipv4Addr) -> io::Result<Vec<Vec<u8>>> {
        let mut all = self.dump(libc::IPPROTO_TCP, !(TCPF_LISTEN | TCPF_TIME_WAIT))?;
        all.retain(|it| {
            // Its program has closed it, and all its data has arrived.
            let is_over =
                field(it, INODE).is_ok_and(|it| it == [0; 4]) && it[STATE] == TCP_FIN_WAIT2;
            !is_over && address(it, PEER_ADDRESS).is_ok_and(|it| it == peer)
        });
        Ok(all)
    }

    fn in_state(&self, protocol: i32, state: u32) -> io::Result<Vec<SocketAddr>> {
        self.dump(protocol, state)?
            .iter()
            .map(|it| local_address(it))
            .collect()
    }

    fn dump(&self, protocol: i32, states: u32) -> io::Result<Vec<Vec<u8>>> {
        let mut all = Vec::new();
        for family in [libc::AF_INET, libc::AF_INET6] {
            let request = request(family as u8, protocol, states, [0; ID_SIZE]);
            all.extend(
                self.0
                    .query(SOCK_DIAG_BY_FAMILY, libc::NLM_F_DUMP, &request)?,
            );
        }
        Ok(all)
    }
}

/// Returns a `struct inet_diag_req_v2`.
fn request(family: u8, protocol: i32, states: u32, id: [u8; ID_SIZE]) -> Vec<u8> {
    [
        &[family, protocol as u8, 0, 0],
        &states.to_ne_bytes(),
        &id[..],
    ]
    .concat()
}

fn address(reply: &[u8], offset: usize) -> io::Result<IpAddr> {
    Ok(match field(reply, 0)?.map(i32::from) {
        [libc::AF_INET] => IpAddr::from(field::<4>(reply, offset)?),
        _ => IpAddr::from(field::<16>(reply, offset)?).to_canonical(),
    })
}

fn local_address(reply: &[u8]) -> io::Result<SocketAddr> {
    let mut address = address(reply, LOCAL_ADDRESS)?;
    if address.is_unspecified() && attribute(reply, REPLY_SIZE, INET_DIAG_SKV6ONLY) == Some(&[0]) {
        address = Ipv4Addr::UNSPECIFIED.into();
    }
    Ok((address, u16::from_be_bytes(field(reply, LOCAL_PORT)?)).into())
}
