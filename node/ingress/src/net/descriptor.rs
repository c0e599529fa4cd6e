//! Receives descriptors from other processes. A message is a version byte with one descriptor.

use std::io::{self, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;

use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
use tokio::io::Interest;
use tokio::net::UnixStream;

pub(crate) const VERSION: u8 = 1;

/// Returns `None` at the end of the stream, or if the message is not valid.
pub(crate) async fn receive(stream: &UnixStream) -> io::Result<Option<OwnedFd>> {
    let receive = || {
        let mut version = [0];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let mut data = [IoSliceMut::new(&mut version)];
        recvmsg(stream, &mut data, &mut control, RecvFlags::CMSG_CLOEXEC)?;
        let descriptor = control.drain().find_map(|message| match message {
            RecvAncillaryMessage::ScmRights(mut descriptors) => descriptors.next(),
            _ => None,
        });
        Ok(descriptor.filter(|_| version == [VERSION]))
    };
    stream.async_io(Interest::READABLE, receive).await
}
