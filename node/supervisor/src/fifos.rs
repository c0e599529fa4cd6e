//! The three FIFOs of a process: stdout, stderr and `notify`, on which the process reports that it
//! is ready. The supervisor reads them.
//!
//! The process's end is open for reading *and* writing, so a FIFO always has a reader. If the
//! supervisor is killed, the process gets no SIGPIPE and fills the FIFO (1 MiB) until the next
//! supervisor opens it by name. The supervisor opens its end separately, because O_NONBLOCK applies
//! to the open file description and programs do not expect it on stdout.

use std::{
    io,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
};

use rustix::fs::{FileType, Mode, OFlags};

use super::{
    logs::Stream,
    spec::{ProcessId, User},
};

/// The largest pipe size that Linux allows without privileges by default.
pub(super) const CAPACITY: usize = 1 << 20;

pub(super) struct Fifos {
    out: PathBuf,
    err: PathBuf,
    notify: PathBuf,
}

impl Fifos {
    pub(super) fn new(dir: &Path, id: &ProcessId) -> Self {
        let path = |end: &str| dir.join(format!("{id}~{end}"));
        Self {
            out: path("out"),
            err: path("err"),
            notify: path("notify"),
        }
    }

    /// Creates the missing FIFOs. The user of the process owns them, because programs reopen them
    /// through `/dev/stderr`.
    pub(super) fn make(&self, user: Option<User>, notify: bool) -> io::Result<()> {
        let paths = [
            Some(&self.out),
            Some(&self.err),
            notify.then_some(&self.notify),
        ];
        for path in paths.into_iter().flatten() {
            match rustix::fs::mknodat(
                rustix::fs::CWD,
                path,
                FileType::Fifo,
                Mode::RUSR | Mode::WUSR,
                0,
            ) {
                Err(error) if error != rustix::io::Errno::EXIST => return Err(error.into()),
                _ => {}
            }
            if let Some(user) = user {
                std::os::unix::fs::chown(path, Some(user.uid), Some(user.gid))?;
            }
        }
        Ok(())
    }

    pub(super) fn outputs(&self) -> [&Path; 2] {
        [&self.out, &self.err]
    }

    pub(super) fn output(&self, stream: Stream) -> &Path {
        match stream {
            Stream::Out => &self.out,
            Stream::Err => &self.err,
        }
    }

    pub(super) fn notify(&self) -> &Path {
        &self.notify
    }

    pub(super) fn remove(&self) {
        for path in [&self.out, &self.err, &self.notify] {
            // A failure is harmless: the next process with this id reuses a leftover FIFO.
            let _ = std::fs::remove_file(path);
        }
    }
}

/// Opens the supervisor's end.
pub(super) fn open_reading_end(path: &Path) -> io::Result<OwnedFd> {
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let fd = rustix::fs::open(path, flags, Mode::empty())?;
    // Fails at the kernel's per-user limit on pipe memory. The size then stays at 64 KiB.
    let _ = rustix::pipe::fcntl_setpipe_size(&fd, CAPACITY);
    Ok(fd)
}

/// Opens the process's end.
pub(super) fn open_process_end(path: &Path) -> io::Result<OwnedFd> {
    Ok(rustix::fs::open(
        path,
        OFlags::RDWR | OFlags::CLOEXEC,
        Mode::empty(),
    )?)
}
