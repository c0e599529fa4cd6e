//! Netlink queries, for cases in which starting a program for each query would cost too much. See
//! netlink(7).

use std::io;
use std::os::fd::OwnedFd;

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
    pub(crate) fn query(&self, kind: u16, flags: i32, payload: &[u8]) -> io::Result<Vec<Vec<u8>>> {
        let length = ((HEADER + payload.len()) as u32).to_ne_bytes();
        let all_flags = ((libc::NLM_F_REQUEST | flags) as u16).to_ne_bytes();
        let request = [
            &length[..],
            &kind.to_ne_bytes(),
            &all_flags,
            &[0; 8],
            payload,
        ];
        net::send(&self.0, &request.concat(), SendFlags::empty())?;

        let mut replies = Vec::new();
        let mut buffer = [0; 8192];
        loop {
            let (size, _) = retry_on_intr(|| net::recv(&self.0, &mut buffer, RecvFlags::empty()))?;
            let mut rest = &buffer[..size];
            while !rest.is_empty() {
                let length = u32::from_ne_bytes(field(rest, 0)?) as usize;
                let kind = i32::from(u16::from_ne_bytes(field(rest, 4)?));
                let payload = rest.get(HEADER..length).ok_or(io::ErrorKind::InvalidData)?;
                if matches!(kind, libc::NLMSG_DONE | libc::NLMSG_ERROR) {
                    return match i32::from_ne_bytes(field(payload, 0)?) {
                        0.. => Ok(replies),
                        errno => Err(io::Error::from_raw_os_error(-errno)),
                    };
                }
                replies.push(payload.to_vec());
                rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
            }
            if flags & libc::NLM_F_DUMP == 0 {
                return Ok(replies);
            }
        }
    }
}

/// The `N` bytes at `offset`.
pub(crate) fn field<const N: usize>(bytes: &[u8], offset: usize) -> io::Result<[u8; N]> {
    let field = bytes.get(offset..).and_then(<[u8]>::first_chunk);
    Ok(*field.ok_or(io::ErrorKind::InvalidData)?)
}

/// The value of the attribute `kind` in a payload whose attributes start at `offset`.
pub(crate) fn attribute(payload: &[u8], mut offset: usize, kind: u16) -> Option<&[u8]> {
    loop {
        let length = usize::from(u16::from_ne_bytes(field(payload, offset).ok()?));
        let value = payload.get(offset + 4..offset + length)?;
        if u16::from_ne_bytes(field(payload, offset + 2).ok()?) == kind {
            return Some(value);
        }
        offset += length.next_multiple_of(4);
    }
}
