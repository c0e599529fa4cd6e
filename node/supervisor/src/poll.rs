//! A wrapper around epoll that maps each descriptor to its event source.

use std::{
    collections::HashMap,
    io,
    os::fd::{AsFd, OwnedFd},
    time::{Duration, Instant},
};

use rustix::event::{Timespec, epoll};

use super::spec::ProcessId;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stream {
    Out,
    Err,
}

/// The meaning of a ready descriptor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Source {
    Signals,
    Accept,
    Connection(u64),
    Output(ProcessId, Stream),
    /// The readiness notification of a process.
    Notify(ProcessId),
    /// Whether the `execve` of a new process succeeded.
    Exec(ProcessId),
    /// The exit of a process that an earlier supervisor started, and that is therefore not a child
    /// of this one.
    Exit(ProcessId),
    /// The expiry of the leader's permission for this node to run singletons.
    Lease,
    /// The socket to the log writer has space again.
    LogWriter,
}

/// Identifies a watched descriptor. Tokens are not reused, so a stale event matches no source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Token(u64);

pub(super) struct Poll {
    epoll: OwnedFd,
    sources: HashMap<u64, Source>,
    next: u64,
}

impl Poll {
    pub(super) fn new() -> io::Result<Self> {
        let epoll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        Ok(Self {
            epoll,
            sources: HashMap::new(),
            next: 0,
        })
    }

    /// Registers a descriptor for read events, level-triggered.
    pub(super) fn watch(&mut self, fd: &impl AsFd, source: Source) -> io::Result<Token> {
        let token = self.next;
        self.next += 1;
        epoll::add(
            &self.epoll,
            fd,
            epoll::EventData::new_u64(token),
            epoll::EventFlags::IN,
        )?;
        self.sources.insert(token, source);
        Ok(Token(token))
    }

    /// Enables or disables events for writability.
    pub(super) fn want_write(
        &mut self,
        fd: &impl AsFd,
        token: Token,
        want: bool,
    ) -> io::Result<()> {
        let mut flags = epoll::EventFlags::IN;
        flags.set(epoll::EventFlags::OUT, want);
        let data = epoll::EventData::new_u64(token.0);
        Ok(epoll::modify(&self.epoll, fd, data, flags)?)
    }

    /// Pauses or resumes read events. A paused descriptor is reported only when its other end is
    /// closed.
    pub(super) fn set_paused(&mut self, fd: &impl AsFd, token: Token, paused: bool) {
        let mut flags = epoll::EventFlags::empty();
        flags.set(epoll::EventFlags::IN, !paused);
        // Fails only for a descriptor that is not watched.
        let _ = epoll::modify(&self.epoll, fd, epoll::EventData::new_u64(token.0), flags);
    }

    /// Stops watching a descriptor. Call this before closing it: a child between clone and exec
    /// still has a copy, and epoll keeps watching while any copy is open.
    pub(super) fn forget(&mut self, fd: &impl AsFd, token: Token) {
        self.sources.remove(&token.0);
        // Fails only for a descriptor that is not watched.
        let _ = epoll::delete(&self.epoll, fd);
    }

    /// Returns the ready descriptors. Waits until `deadline` at most.
    pub(super) fn wait(&mut self, deadline: Option<Instant>) -> io::Result<Vec<(Token, Source)>> {
        // Round up, so that the deadline has passed on wake-up.
        let timeout = deadline.and_then(|at| {
            let remaining = at.saturating_duration_since(Instant::now());
            Timespec::try_from(remaining + Duration::from_micros(999)).ok()
        });
        let mut events = Vec::with_capacity(64);
        match epoll::wait(
            &self.epoll,
            rustix::buffer::spare_capacity(&mut events),
            timeout.as_ref(),
        ) {
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
        let ready = events.iter().filter_map(|event| {
            let token = event.data.u64();
            Some((Token(token), self.sources.get(&token)?.clone()))
        });
        Ok(ready.collect())
    }

    /// Returns whether the descriptor of an earlier event is still watched.
    pub(super) fn is_current(&self, token: Token) -> bool {
        self.sources.contains_key(&token.0)
    }
}
