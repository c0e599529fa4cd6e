//! Lists the listening and the connected sockets of a network namespace. See sock_diag(7).
//!
//! The alternatives are worse: test connections would appear in the program's log, and reading
//! `/proc/net/tcp` takes milliseconds because it walks the connection table of the whole machine.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use fleet_model::port::Protocol;

use super::netlink::{Socket, attribute, field};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const TCPF_ESTABLISHED: u32 = 1 << 1;
/// The mask for the state `TCP_CLOSE`, which an unconnected UDP socket also has.
const TCPF_CLOSE: u32 = 1 << 7;
const TCPF_LISTEN: u32 = 1 << 10;
const INET_DIAG_SKV6ONLY: u16 = 11;
/// Size of `struct inet_diag_req_v2`.
const REQUEST_SIZE: usize = 56;
/// Size of `struct inet_diag_msg`, and the offsets of two of its fields.
const REPLY_SIZE: usize = 72;
const LOCAL_PORT: usize = 4;
const LOCAL_ADDRESS: usize = 8;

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

    /// Returns the local addresses of the open TCP connections, including those not accepted yet.
    pub(crate) fn connections(&self) -> io::Result<Vec<SocketAddr>> {
        self.in_state(libc::IPPROTO_TCP, TCPF_ESTABLISHED)
    }

    fn in_state(&self, protocol: i32, state: u32) -> io::Result<Vec<SocketAddr>> {
        let mut addresses = Vec::new();
        for family in [libc::AF_INET, libc::AF_INET6] {
            let mut request = [0; REQUEST_SIZE];
            request[..2].copy_from_slice(&[family as u8, protocol as u8]);
            request[4..8].copy_from_slice(&state.to_ne_bytes());
            let Self(socket) = self;
            for reply in socket.query(SOCK_DIAG_BY_FAMILY, libc::NLM_F_DUMP, &request)? {
                addresses.push(local_address(family, &reply)?);
            }
        }
        Ok(addresses)
    }
}

fn local_address(family: i32, reply: &[u8]) -> io::Result<SocketAddr> {
    let mut address = match family {
        libc::AF_INET => IpAddr::from(field::<4>(reply, LOCAL_ADDRESS)?),
        _ => IpAddr::from(field::<16>(reply, LOCAL_ADDRESS)?).to_canonical(),
    };
    if address.is_unspecified() && attribute(reply, REPLY_SIZE, INET_DIAG_SKV6ONLY) == Some(&[0]) {
        address = Ipv4Addr::UNSPECIFIED.into();
    }
    Ok((address, u16::from_be_bytes(field(reply, LOCAL_PORT)?)).into())
}
