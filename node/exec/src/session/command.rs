//! The command's process, and the ends of its standard streams that the session holds. The session
//! is this process, which relays those streams to a client.

use std::{
    io,
    os::{fd::OwnedFd, unix::process::ExitStatusExt as _},
    process::ExitStatus,
};

use bytes::Buf as _;
use fleet_proto::internal::Compressed;
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::{Errno, retry_on_intr},
    process::{self, Pid, PidfdFlags, Signal, WaitOptions},
};

use super::{buffers::Input, relay};

/// The time between SIGHUP and SIGKILL.
const HANGUP_GRACE: Timespec = Timespec {
    tv_sec: 5,
    tv_nsec: 0,
};

/// The session's ends of the standard streams.
pub struct Streams {
    pub(super) input: Option<OwnedFd>,
    /// Standard output and standard error.
    pub(super) outputs: [Option<OwnedFd>; 2],
    pub(super) terminal: Option<OwnedFd>,
}

impl Streams {
    /// Creates three pipes. Returns the session's ends, and the command's descriptors 0, 1 and 2.
    pub fn pipes() -> io::Result<(Self, [OwnedFd; 3])> {
        let (stdin, stdout, stderr) = (io::pipe()?, io::pipe()?, io::pipe()?);
        let ends: [OwnedFd; 3] = [stdin.0.into(), stdout.1.into(), stderr.1.into()];
        for end in &ends {
            // Lets the command's user open `/dev/stdout`. The mode is safe, because the pipes have
            // no path except through `/proc`.
            rustix::fs::fchmod(end, 0o666.into())?;
        }
        let streams = Self {
            input: Some(stdin.1.into()),
            outputs: [Some(stdout.0.into()), Some(stderr.0.into())],
            terminal: None,
        };
        Ok((streams, ends))
    }

    /// Replaces standard input and output with the terminal. The standard error pipe stays, for
    /// errors while starting the command.
    pub fn use_terminal(&mut self, master: OwnedFd) -> io::Result<()> {
        self.input = Some(master.try_clone()?);
        self.outputs[0] = Some(master.try_clone()?);
        self.terminal = Some(master);
        Ok(())
    }
}

/// A child of this process, in another process group.
pub struct Command {
    pub(super) streams: Streams,
    /// `None` after the process was reaped.
    pub(super) pidfd: Option<OwnedFd>,
    pub(super) status: Option<ExitStatus>,
    pid: Pid,
}

impl Command {
    pub fn new(pid: Pid, streams: Streams) -> io::Result<Self> {
        Ok(Self {
            streams,
            pidfd: Some(process::pidfd_open(pid, PidfdFlags::empty())?),
            status: None,
            pid,
        })
    }

    /// Replaces the streams with pipes that never block. This process must not fork afterwards,
    /// because it then has threads.
    pub(super) fn start_relays(&mut self, compressed: Compressed) -> io::Result<()> {
        let (streams, Some(pidfd)) = (&mut self.streams, &self.pidfd) else {
            return Err(Errno::CHILD.into());
        };
        if let Some(stdin) = streams.input.take_if(|_| streams.terminal.is_none()) {
            streams.input = Some(match compressed {
                Compressed::Stdin => relay::compressed_input(stdin, pidfd.try_clone()?)?,
                _ => relay::input(stdin)?,
            });
        }
        let compresses = [compressed == Compressed::Stdout, false];
        for (output, compresses) in streams.outputs.iter_mut().zip(compresses) {
            if let Some(source) = output.take() {
                *output = Some(relay::output(source, pidfd.try_clone()?, compresses)?);
            }
        }
        for fd in streams.outputs.iter().chain([&streams.input]).flatten() {
            rustix::io::ioctl_fionbio(fd, true)?;
        }
        Ok(())
    }

    /// The status, once all output has been read.
    pub(super) fn finished(&self) -> Option<ExitStatus> {
        let outputs = &self.streams.outputs;
        self.status.filter(|_| outputs.iter().all(Option::is_none))
    }

    pub(super) fn signal(&self, signal: Signal) {
        if self.status.is_none()
            && let Ok(group) = process::getpgid(Some(self.pid))
        {
            let _ = process::kill_process_group(group, signal);
        }
    }

    pub(super) fn reap(&mut self) -> io::Result<ExitStatus> {
        let reaped = retry_on_intr(|| process::waitpid(Some(self.pid), WaitOptions::empty()))?;
        let (_, status) = reaped.ok_or(Errno::CHILD)?;
        self.pidfd = None;
        Ok(*self.status.insert(ExitStatus::from_raw(status.as_raw())))
    }

    /// Sends SIGHUP, and SIGKILL after a grace period. Standard input stays open, so that the
    /// command does not mistake partial input for complete input.
    pub(super) fn hang_up(mut self) -> io::Result<ExitStatus> {
        self.signal(Signal::HUP);
        if let Some(pidfd) = &self.pidfd {
            let mut exit = [PollFd::new(pidfd, PollFlags::IN)];
            if retry_on_intr(|| poll(&mut exit, Some(&HANGUP_GRACE)))? == 0 {
                self.signal(Signal::KILL);
            }
        }
        self.status.map_or_else(|| self.reap(), Ok)
    }

    /// Writes pending input without blocking. Discards input that the command can no longer read.
    pub(super) fn write(&mut self, input: &mut Input) {
        let streams = &mut self.streams;
        if let Some(fd) = streams.input.as_ref().filter(|_| !input.pending.is_empty()) {
            match rustix::io::write(fd, &input.pending) {
                Ok(length) => input.pending.advance(length),
                Err(Errno::AGAIN) => {}
                Err(_) => streams.input = None,
            }
        }
        if input.ended && input.pending.is_empty() && streams.terminal.is_none() {
            streams.input = None;
        }
        if streams.input.is_none() {
            input.pending.clear();
        }
    }

    /// Reads one of the [outputs](Streams::outputs), and closes it at end of file.
    pub(super) fn read<'a>(&mut self, stream: usize, buffer: &'a mut [u8]) -> Option<&'a [u8]> {
        let output = &mut self.streams.outputs[stream];
        let fd = output.as_ref().filter(|_| !buffer.is_empty())?;
        match rustix::io::read(fd, &mut *buffer) {
            Ok(length @ 1..) => return Some(&buffer[..length]),
            Err(Errno::AGAIN) => {}
            _ => *output = None,
        }
        None
    }
}
