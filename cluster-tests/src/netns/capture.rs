//! Records the TCP and UDP packets that arrive at the router of a [`Lan`].

use std::net::SocketAddr;
use std::os::fd::OwnedFd;

use anyhow::{Context as _, Result};
use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketFlags, SocketType, eth, socket_with, sockopt};

use super::lan::Lan;
use super::thread;

/// The kernel keeps the packets until [`Capture::take`], so this must exceed the traffic meanwhile.
const BUFFER_BYTES: usize = 256 << 20;
const TCP: u8 = 6;
const UDP: u8 = 17;

/// It sees packets before the router's firewall does.
#[derive(Debug)]
pub struct Capture(OwnedFd);

#[derive(Debug)]
pub struct Packet {
    pub from: SocketAddr,
    pub to: SocketAddr,
    /// Bytes that are not UTF-8 are replaced.
    pub text: String,
    pub payload_bytes: usize,
}

impl Capture {
    pub fn start(lan: &Lan) -> Result<Capture> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let open = move || {
            socket_with(
                AddressFamily::PACKET,
                SocketType::DGRAM,
                flags,
                Some(eth::IP),
            )
        };
        let socket =
            thread::inside(&lan.namespace_name("lan"), open)?.context("opening a packet socket")?;
        sockopt::set_socket_recv_buffer_size_force(&socket, BUFFER_BYTES)?;
        Ok(Capture(socket))
    }

    /// Returns the packets since the last call.
    pub fn take(&self) -> Result<Vec<Packet>> {
        let (mut packets, mut buffer) = (Vec::new(), vec![0; 1 << 16]);
        loop {
            match rustix::io::read(&self.0, &mut buffer[..]) {
                Err(Errno::AGAIN) => return Ok(packets),
                length => packets.extend(parse(&buffer[..length?])),
            }
        }
    }
}

fn parse(ip: &[u8]) -> Option<Packet> {
    let segment = ip.get(usize::from(ip.first()? & 15) * 4..)?;
    let payload = match *ip.get(9)? {
        TCP => segment.get(usize::from(segment.get(12)? >> 4) * 4..)?,
        UDP => segment.get(8..)?,
        _ => return None,
    };
    let address = |host: usize, port: usize| {
        let port = u16::from_be_bytes(*segment.get(port..)?.first_chunk()?);
        Some(SocketAddr::from((
            *ip.get(host..)?.first_chunk::<4>()?,
            port,
        )))
    };
    Some(Packet {
        from: address(12, 0)?,
        to: address(16, 2)?,
        text: String::from_utf8_lossy(payload).into_owned(),
        payload_bytes: payload.len(),
    })
}
