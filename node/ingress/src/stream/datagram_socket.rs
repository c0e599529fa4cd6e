//! The socket of a public UDP port.
//!
//! A socket that is bound to all addresses would reply from the address that the kernel's routing
//! prefers. A client discards that reply if it sent its datagram to another address of the machine.
//! So each datagram is received with its destination address, and replies are sent from there.

use std::io::{self, IoSliceMut};
use std::net::{IpAddr, SocketAddr};

use quinn_udp::{RecvMeta, Transmit, UdpSocketState};
use rustix::net::sockopt::{self, Ipv4PathMtuDiscovery};
use tokio::io::Interest;
use tokio::net::UdpSocket;

/// More than the largest datagram.
pub(super) const BUFFER_SIZE: usize = 64 << 10;

/// The requested `SO_RCVBUF`. The kernel caps it at `net.core.rmem_max`.
const RECEIVE_BUFFER: usize = 4 << 20;

#[derive(Debug)]
pub(super) struct DatagramSocket {
    socket: UdpSocket,
    state: UdpSocketState,
}

/// The client's address, and the local address to which it sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct FlowAddresses {
    pub(super) client: SocketAddr,
    local: Option<IpAddr>,
}

impl DatagramSocket {
    pub(super) fn new(socket: std::net::UdpSocket) -> io::Result<Self> {
        let state = UdpSocketState::new((&socket).into())?;
        // quinn-udp disables fragmentation for QUIC, but other protocols depend on it.
        sockopt::set_ip_mtu_discover(&socket, Ipv4PathMtuDiscovery::WANT)?;
        sockopt::set_socket_recv_buffer_size(&socket, RECEIVE_BUFFER)?;
        let socket = UdpSocket::from_std(socket)?;
        Ok(Self { socket, state })
    }

    /// Waits for datagrams of one flow. The kernel may return several of them at once.
    pub(super) async fn receive<'a>(
        &self,
        buffer: &'a mut [u8],
    ) -> io::Result<(FlowAddresses, impl Iterator<Item = &'a [u8]> + use<'a>)> {
        let mut meta = [RecvMeta::default()];
        let receive = || {
            let mut buffers = [IoSliceMut::new(buffer)];
            let socket = (&self.socket).into();
            self.state.recv(socket, &mut buffers, &mut meta)
        };
        self.socket.async_io(Interest::READABLE, receive).await?;
        let [meta] = meta;
        let addresses = FlowAddresses {
            client: meta.addr,
            local: meta.dst_ip,
        };
        let datagrams = buffer[..meta.len].chunks(meta.stride.max(1));
        // `chunks` yields nothing for an empty datagram.
        let empty = (meta.len == 0).then_some(&[][..]);
        Ok((addresses, datagrams.chain(empty)))
    }

    /// Fails instead of waiting if the send buffer is full.
    pub(super) fn reply(&self, addresses: FlowAddresses, contents: &[u8]) -> io::Result<()> {
        let transmit = Transmit {
            destination: addresses.client,
            ecn: None,
            contents,
            segment_size: None,
            src_ip: addresses.local,
        };
        self.state.try_send((&self.socket).into(), &transmit)
    }
}
