//! Framing on the socket: a varint length followed by the message, split into packets.
//!
//! SEQPACKET limits a packet to the send buffer (about 200 KiB by default), but a spec can contain
//! two megabytes of environment variables. The kernel keeps packets whole and in order, so the
//! receiver only has to concatenate them.

use std::{collections::VecDeque, io, os::fd::OwnedFd, path::Path};

use bytes::{Buf, BytesMut};
use rustix::{
    fs::{Mode, OFlags},
    net::SocketAddrUnix,
};

/// File name of the socket in the run directory. Version 0.1.0 called the supervisor "holder".
pub(super) const SOCKET: &str = "holder.sock";

/// The maximum size of a packet. It is well below the smallest default send buffer of a unix
/// socket.
pub(super) const MAX_PACKET: usize = 64 << 10;

/// The maximum size of a message. Linux limits arguments and variables to 2 MiB (a quarter of the
/// default stack limit), so every spec fits. So does a list of a thousand processes with their last
/// lines of output.
pub(super) const MAX_MESSAGE: usize = 32 << 20;

/// The peer sent an invalid message.
#[derive(Debug, thiserror::Error)]
pub(super) enum FramingError {
    #[error("message of {0} bytes is over the limit of {MAX_MESSAGE}")]
    TooLong(u64),
    #[error("invalid message length")]
    Length(#[from] prost::DecodeError),
}

/// Prefixes an encoded message with its length and splits it into packets.
pub(super) fn packets(message: &[u8]) -> VecDeque<Vec<u8>> {
    let mut framed = Vec::with_capacity(message.len() + 10);
    prost::encoding::encode_varint(message.len() as u64, &mut framed);
    framed.extend_from_slice(message);
    framed.chunks(MAX_PACKET).map(<[u8]>::to_vec).collect()
}

/// Reassembles messages from packets.
#[derive(Default)]
pub(super) struct Reassembler {
    pending: BytesMut,
}

impl Reassembler {
    pub(super) fn push(&mut self, packet: &[u8]) {
        self.pending.extend_from_slice(packet);
    }

    /// Returns the next complete message, if there is one.
    pub(super) fn next(&mut self) -> Result<Option<BytesMut>, FramingError> {
        let mut peek = &self.pending[..];
        let length = match prost::encoding::decode_varint(&mut peek) {
            Ok(length) => length,
            // A varint has at most ten bytes, so a shorter input may be incomplete.
            Err(_) if self.pending.len() < 10 => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        if length > MAX_MESSAGE as u64 {
            return Err(FramingError::TooLong(length));
        }
        let (header, length) = (self.pending.len() - peek.len(), length as usize);
        if peek.len() < length {
            return Ok(None);
        }
        self.pending.advance(header);
        Ok(Some(self.pending.split_to(length)))
    }
}

/// Returns the address of the socket in `run_dir`. A unix address is limited to 107 bytes, so it
/// refers to the directory by a descriptor, which must stay open while the address is used.
pub(super) fn address(run_dir: &Path) -> io::Result<(OwnedFd, SocketAddrUnix)> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let dir = rustix::fs::open(run_dir, flags, Mode::empty())?;
    let number = std::os::fd::AsRawFd::as_raw_fd(&dir);
    let address = SocketAddrUnix::new(format!("/proc/self/fd/{number}/{SOCKET}"))?;
    Ok((dir, address))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn messages_of_any_size_are_reassembled() {
        let sent = [0, 1, MAX_PACKET * 3 + 5, 130].map(|size| vec![b'x'; size]);
        let mut reassembler = Reassembler::default();
        let mut received = Vec::new();
        for message in &sent {
            for packet in packets(message) {
                assert!(packet.len() <= MAX_PACKET);
                reassembler.push(&packet);
                while let Some(message) = reassembler.next().unwrap() {
                    received.push(message);
                }
            }
        }
        assert_eq!(received, sent);
    }

    #[test]
    fn an_excessive_or_malformed_length_is_rejected() {
        let mut reassembler = Reassembler::default();
        let mut header = Vec::new();
        prost::encoding::encode_varint(MAX_MESSAGE as u64 + 1, &mut header);
        reassembler.push(&header);
        assert!(matches!(reassembler.next(), Err(FramingError::TooLong(_))));
        let mut reassembler = Reassembler::default();
        reassembler.push(&[0xff; 12]);
        assert!(matches!(reassembler.next(), Err(FramingError::Length(_))));
    }
}
