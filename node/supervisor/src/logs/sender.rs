//! Sends queued log records to the log writer without blocking, and starts the writer when needed.
//! The writer is a child process that stores the output of apps on disk.

use std::{
    io,
    os::{fd::OwnedFd, unix::process::CommandExt as _},
    path::PathBuf,
    process::Command,
    time::{Duration, Instant},
};

use fleet_logs::{Queue, micros};
use rustix::{
    event::{PollFd, PollFlags, Timespec},
    net::{self, AddressFamily, SendFlags, Shutdown, SocketFlags, SocketType},
};

use super::writer::LOG_WRITER;
use crate::{
    clock::Now,
    identity,
    poll::{Poll, Source, Token},
};

const RESTART_PAUSE: Duration = Duration::from_secs(1);
/// How long a shutdown waits for the disk.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Sender {
    pub(crate) queue: Queue,
    /// The directory in which the writer stores the logs.
    dir: PathBuf,
    socket: OwnedFd,
    /// The writer's end. It stays open here, so that the next writer receives the records that a
    /// killed writer did not read.
    peer: OwnedFd,
    token: Token,
    socket_full: bool,
    writer: Writer,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Writer {
    NotStarted,
    StartAt(Instant),
    Running(u32),
}

impl Sender {
    pub(crate) fn new(dir: PathBuf, poll: &mut Poll) -> io::Result<Self> {
        let (socket, peer) = net::socketpair(
            AddressFamily::UNIX,
            SocketType::SEQPACKET,
            SocketFlags::CLOEXEC,
            None,
        )?;
        // The kernel caps this size at `net.core.wmem_max`.
        net::sockopt::set_socket_send_buffer_size(&socket, 1 << 20)?;
        Ok(Self {
            queue: Queue::default(),
            dir,
            token: poll.watch(&socket, Source::LogWriter)?,
            socket,
            peer,
            socket_full: false,
            writer: Writer::NotStarted,
        })
    }

    /// Returns when `tick` must next start the writer or queue a notice about dropped lines.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        let start = match self.writer {
            Writer::StartAt(at) => Some(at),
            _ => None,
        };
        start.into_iter().chain(self.queue.report_at()).min()
    }

    /// Called after every turn of the event loop.
    pub(crate) fn tick(&mut self, poll: &mut Poll, now: Now) {
        if self.queue.report_at().is_some_and(|at| at <= now.mono) {
            self.queue.report_drops(micros(now.wall), now.mono);
        }
        match self.writer {
            Writer::NotStarted if !self.queue.is_empty() => self.start(now),
            Writer::StartAt(at) if at <= now.mono => self.start(now),
            _ => {}
        }
        let full = !self.send();
        if full != self.socket_full && poll.want_write(&self.socket, self.token, full).is_ok() {
            self.socket_full = full;
        }
    }

    pub(crate) fn child_exited(&mut self, pid: u32, now: Now) {
        if self.writer == Writer::Running(pid) {
            tracing::warn!("the log writer exited; restarting it");
            self.writer = Writer::StartAt(now.mono + RESTART_PAUSE);
        }
    }

    /// Blocks until the writer has stored everything and exited. Fails after [`CLOSE_TIMEOUT`].
    pub(crate) fn close(&mut self, now: Now) -> io::Result<()> {
        if let Writer::StartAt(_) = self.writer {
            self.start(now);
        }
        let Writer::Running(pid) = self.writer else {
            return Ok(());
        };
        let deadline = now.mono + CLOSE_TIMEOUT;
        while !self.send() || self.queue.report_at().is_some() {
            self.queue.report_drops(micros(now.wall), now.mono);
            wait(&self.socket, PollFlags::OUT, deadline)?;
        }
        net::shutdown(&self.socket, Shutdown::Write)?;
        wait(&identity::pidfd_open(pid)?, PollFlags::IN, deadline)
    }

    /// Returns whether everything was sent.
    fn send(&mut self) -> bool {
        self.queue
            .send(|record| net::send(&self.socket, record, SendFlags::DONTWAIT).is_ok());
        self.queue.is_empty()
    }

    fn start(&mut self, now: Now) {
        // Run the supervisor's own executable, even if another version is installed by now.
        let mut command = Command::new("/proc/self/exe");
        command.arg0("fleetd").arg(LOG_WRITER).arg(&self.dir);
        self.writer = match self
            .peer
            .try_clone()
            .and_then(|peer| command.stdin(peer).spawn())
        {
            // The event loop reaps all children.
            Ok(child) => Writer::Running(child.id()),
            Err(error) => {
                tracing::error!(%error, "cannot start the log writer");
                Writer::StartAt(now.mono + RESTART_PAUSE)
            }
        };
    }
}

fn wait(fd: &OwnedFd, flags: PollFlags, deadline: Instant) -> io::Result<()> {
    let remaining = deadline
        .checked_duration_since(Instant::now())
        .ok_or(io::ErrorKind::TimedOut)?;
    let timeout = Timespec::try_from(remaining).map_err(io::Error::other)?;
    match rustix::event::poll(&mut [PollFd::new(fd, flags)], Some(&timeout))? {
        0 => Err(io::ErrorKind::TimedOut.into()),
        _ => Ok(()),
    }
}
