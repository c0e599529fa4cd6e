//! Unix sockets between the processes of a node, which pass descriptors as `SCM_RIGHTS`.

use std::{
    fs::{self, DirBuilder, File, Permissions},
    io::{self, IoSlice, IoSliceMut},
    mem::MaybeUninit,
    os::{
        fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd},
        unix::fs::{DirBuilderExt as _, PermissionsExt as _},
    },
    path::{Path, PathBuf},
};

use rustix::{
    fs::{Mode, OFlags},
    net::{
        RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
        SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
    },
};
use tokio::{
    io::Interest,
    net::{TcpStream, UnixListener, UnixStream},
};

/// The byte that accompanies a socket.
pub(crate) const VERSION: u8 = 1;
const MAX_DESCRIPTORS: usize = 2;

/// The descriptors of one message.
pub type Descriptors = [Option<OwnedFd>; MAX_DESCRIPTORS];

/// Returns a short path to an open file or directory. A socket address is limited to 107 bytes, and
/// the real path may be longer.
pub fn short_path(file: &impl AsRawFd) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

/// Listens at `path`, for this user only. An earlier socket is replaced atomically.
pub fn listen(path: &Path) -> io::Result<UnixListener> {
    let directory = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
    let mut builder = DirBuilder::new();
    builder.recursive(true).mode(0o700).create(directory)?;
    let directory = File::open(directory)?;
    let temporary = short_path(&directory).join(format!(".{:x}", rand::random::<u64>()));
    let listener = UnixListener::bind(&temporary)?;
    fs::set_permissions(&temporary, Permissions::from_mode(0o600))?;
    fs::rename(temporary, path)?;
    Ok(listener)
}

pub async fn connect(path: &Path) -> io::Result<UnixStream> {
    let file = rustix::fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
    UnixStream::connect(short_path(&file)).await
}

/// Sends a short message. It always fits into a new socket, and then arrives in one piece.
pub fn send(socket: impl AsFd, message: &[u8], descriptors: &[BorrowedFd<'_>]) -> io::Result<()> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_DESCRIPTORS))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if !descriptors.is_empty() {
        control.push(SendAncillaryMessage::ScmRights(descriptors));
    }
    let data = [IoSlice::new(message)];
    sendmsg(socket, &data, &mut control, SendFlags::NOSIGNAL)?;
    Ok(())
}

/// Reads a message, and returns its length and the descriptors that were sent with it.
pub fn receive(socket: impl AsFd, message: &mut [u8]) -> io::Result<(usize, Descriptors)> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_DESCRIPTORS))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let mut data = [IoSliceMut::new(message)];
    let received = rustix::io::retry_on_intr(|| {
        recvmsg(&socket, &mut data, &mut control, RecvFlags::CMSG_CLOEXEC)
    })?;
    let descriptors = control.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut all) => Some(std::array::from_fn(|_| all.next())),
        _ => None,
    });
    Ok((received.bytes, descriptors.unwrap_or_default()))
}

/// Passes `socket` to a process that calls [`receive_socket`].
pub fn send_socket(stream: &UnixStream, socket: impl AsFd) -> io::Result<()> {
    send(stream, &[VERSION], &[socket.as_fd()])
}

/// Returns `None` at the end of the stream, or if the message is not valid.
pub async fn receive_socket(stream: &UnixStream) -> io::Result<Option<OwnedFd>> {
    receive_versioned(stream).await.map(|[socket, _]| socket)
}

pub(crate) async fn receive_versioned(stream: &UnixStream) -> io::Result<Descriptors> {
    let mut version = [0];
    let read = || receive(stream, &mut version);
    let (_, descriptors) = stream.async_io(Interest::READABLE, read).await?;
    Ok(descriptors.map(|it| it.filter(|_| version == [VERSION])))
}

/// Takes over a received connection. A process that cannot connect sends none.
pub(crate) fn into_tcp(socket: Option<OwnedFd>) -> io::Result<TcpStream> {
    let stream = std::net::TcpStream::from(socket.ok_or(io::ErrorKind::ConnectionRefused)?);
    stream.set_nonblocking(true)?;
    TcpStream::from_std(stream)
}
