//! Netlink queries, for cases in which starting a program for each query would cost too much. See
//! netlink(7).

use std::io;
use std::os::fd::OwnedFd;

use netlink_packet_core::{
    NLM_F_DUMP, NLM_F_REQUEST, NLMSG_DONE, NLMSG_ERROR, NetlinkBuffer, parse_i32,
};
use rustix::io::retry_on_intr;
use rustix::net::{self, AddressFamily, Protocol, RecvFlags, SendFlags, SocketFlags, SocketType};

/// Size of `struct nlmsghdr`.
const HEADER: usize = 16;

pub(crate) struct Socket(OwnedFd);

impl Socket {
    pub(crate) fn open(protocol: Protocol) -> io::Result<Self> {
        let (family, flags) = (AddressFamily::NETLINK, SocketFlags::CLOEXEC);
        let socket = net::socket_with(family, SocketType::RAW, flags, Some(protocol))?;
        Ok(Self(socket))
    }

    /// Sends a request and returns the payload of each reply.
    pub(crate) fn query(&self, kind: u16, flags: u16, payload: &[u8]) -> io::Result<Vec<Vec<u8>>> {
        let mut request = NetlinkBuffer::new([&[0; HEADER], payload].concat());
        request.set_length((HEADER + payload.len()) as u32);
        request.set_message_type(kind);
        request.set_flags(NLM_F_REQUEST | flags);
        net::send(&self.0, &request.into_inner(), SendFlags::empty())?;

        let mut replies = Vec::new();
        let mut buffer = [0; 8192];
        loop {
            let (size, _) = retry_on_intr(|| net::recv(&self.0, &mut buffer, RecvFlags::empty()))?;
            let mut rest = &buffer[..size];
            while !rest.is_empty() {
                let reply = NetlinkBuffer::new_checked(rest).map_err(io::Error::other)?;
                if matches!(reply.message_type(), NLMSG_DONE | NLMSG_ERROR) {
                    let code = reply.payload().get(..4).unwrap_or_default();
                    return match parse_i32(code).map_err(io::Error::other)? {
                        0.. => Ok(replies),
                        errno => Err(io::Error::from_raw_os_error(-errno)),
                    };
                }
                replies.push(reply.payload().to_vec());
                let length = reply.length().next_multiple_of(4) as usize;
                rest = rest.get(length..).unwrap_or_default();
            }
            if flags & NLM_F_DUMP == 0 {
                return Ok(replies);
            }
        }
    }
}
