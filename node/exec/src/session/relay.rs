//! Threads that copy between the command's standard streams and pipes of the session.
//!
//! A command that calls `splice` holds the kernel's lock of a pipe while it waits for a socket. To
//! read, write or close the other end then blocks, even with `O_NONBLOCK`. So the event loop, which
//! must always deliver signals, never uses the command's pipes itself.

use std::{
    fs::File,
    io::{self, Read as _, Write},
    os::fd::{AsFd, OwnedFd},
    thread,
    time::{Duration, Instant},
};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::{Errno, ioctl_fionbio, retry_on_intr},
    process::{Signal, pidfd_send_signal},
};

use crate::MAX_CHUNK;

/// Background processes may keep the output open after the command has exited. The output is then
/// read for `DRAIN_TIME`, and afterwards until it is empty or `DRAIN_BYTES` (by default the largest
/// capacity of a pipe) have been read.
const DRAIN_TIME: Duration = Duration::from_secs(1);
const DRAIN_BYTES: usize = 1 << 20;
/// The capacity of the pipes of a compressed stream. It must not exceed [`DRAIN_BYTES`].
const BULK_BYTES: usize = DRAIN_BYTES;
/// It runs beside a database, and one thread at the default level would limit the speed of a base backup.
const COMPRESSION_LEVEL: i32 = 1;

/// Returns a pipe whose content is copied to `stdin`. Closing either one closes the other.
pub(super) fn input(stdin: OwnedFd) -> io::Result<OwnedFd> {
    let (mut reader, writer) = io::pipe()?;
    let mut stdin = File::from(stdin);
    thread::Builder::new().spawn(move || {
        // `io::copy` would use `splice` itself.
        let mut buffer = vec![0; MAX_CHUNK];
        while let Ok(length @ 1..) = reader.read(&mut buffer)
            && stdin.write_all(&buffer[..length]).is_ok()
        {}
    })?;
    Ok(writer.into())
}

/// Like [`input`], for content that is compressed. If that is damaged or incomplete, the process `pidfd` is
/// killed, so that it does not take a part of its input for all of it.
pub(super) fn compressed_input(stdin: OwnedFd, pidfd: OwnedFd) -> io::Result<OwnedFd> {
    let (reader, writer) = io::pipe()?;
    enlarge(&writer);
    enlarge(&stdin);
    let (mut decoder, mut stdin) = (zstd::Decoder::new(reader)?, File::from(stdin));
    thread::Builder::new().spawn(move || {
        let mut buffer = vec![0; BULK_BYTES / 4];
        loop {
            match decoder.read(&mut buffer) {
                Ok(length @ 1..) if stdin.write_all(&buffer[..length]).is_ok() => {}
                Ok(_) => return Ok(()),
                Err(_) => return pidfd_send_signal(&pidfd, Signal::KILL),
            }
        }
    })?;
    Ok(writer.into())
}

/// Returns a pipe that receives the content of `source`, an output of the process `pidfd`.
pub(super) fn output(source: OwnedFd, pidfd: OwnedFd, compresses: bool) -> io::Result<OwnedFd> {
    ioctl_fionbio(&source, true)?;
    let (reader, mut writer) = io::pipe()?;
    // An error ends the output like end of file. Reading a closed terminal fails with EIO.
    if compresses {
        enlarge(&source);
        enlarge(&writer);
        let mut encoder = zstd::Encoder::new(writer, COMPRESSION_LEVEL)?;
        thread::Builder::new().spawn(move || {
            copy_output(&source, &pidfd, &mut encoder)?;
            encoder.finish().map(drop)
        })?;
    } else {
        thread::Builder::new().spawn(move || copy_output(&source, &pidfd, &mut writer))?;
    }
    Ok(reader.into())
}

/// Lets the two ends of a pipe work at the same time. The kernel may refuse, which costs only speed.
fn enlarge(pipe: impl AsFd) {
    let _ = rustix::pipe::fcntl_setpipe_size(pipe, BULK_BYTES);
}

fn copy_output(source: &OwnedFd, pidfd: &OwnedFd, writer: &mut dyn Write) -> io::Result<()> {
    let mut buffer = vec![0; MAX_CHUNK];
    let mut drain_until: Option<Instant> = None;
    let mut drained = 0;
    while drained < DRAIN_BYTES {
        let left = drain_until.map(|end| end.saturating_duration_since(Instant::now()));
        let timeout = left.and_then(|left| Timespec::try_from(left).ok());
        let mut fds = [source, pidfd].map(|fd| PollFd::new(fd, PollFlags::IN));
        let watched = if drain_until.is_none() { 2 } else { 1 };
        retry_on_intr(|| poll(&mut fds[..watched], timeout.as_ref()))?;
        if !fds[1].revents().is_empty() {
            drain_until = Some(Instant::now() + DRAIN_TIME);
        }
        let is_past_drain_time = left == Some(Duration::ZERO);
        if fds[0].revents().is_empty() {
            if is_past_drain_time {
                break;
            }
            continue;
        }
        match rustix::io::read(source, &mut buffer[..]) {
            Ok(0) => break,
            Ok(length) => {
                writer.write_all(&buffer[..length])?;
                drained += if is_past_drain_time { length } else { 0 };
            }
            Err(Errno::AGAIN | Errno::INTR) => {}
            Err(errno) => return Err(errno.into()),
        }
    }
    Ok(())
}
