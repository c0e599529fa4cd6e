//! The client connections of the supervisor.

use std::{
    collections::{BTreeMap, VecDeque},
    fs, io,
    os::fd::OwnedFd,
    os::unix::fs::PermissionsExt as _,
    path::Path,
    time::{Duration, Instant},
};

use bytes::BytesMut;
use fleet_wire::Wire as _;
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, sockopt};

use super::super::{
    disk::ignore_absent,
    framing::{self, MAX_PACKET, Reassembler},
    poll::{Poll, Source, Token},
    process::Caller,
    protocol::{Frame, Reply},
    table::OutgoingMessage,
};

/// A client is disconnected if more than this many packets (of at most 64 KiB each) are queued for
/// it.
const MAX_UNSENT: usize = 1024;

/// The limit is enough for one agent and a few tools.
const MAX_CONNECTIONS: usize = 64;

/// The time for sending the last replies at shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Connections {
    listener: Option<OwnedFd>,
    open: BTreeMap<u64, Connection>,
    /// The number of the next connection, which is its key in `open`.
    next: u64,
}

struct Connection {
    fd: OwnedFd,
    token: Token,
    reassembler: Reassembler,
    unsent: VecDeque<Vec<u8>>,
    is_subscribed: bool,
}

impl Connections {
    /// Opens the socket. Only the supervisor's user can connect.
    pub(super) fn listen(&mut self, run_dir: &Path, poll: &mut Poll) -> io::Result<()> {
        let path = run_dir.join(framing::SOCKET);
        ignore_absent(fs::remove_file(&path))?;
        let (_dir, address) = framing::address(run_dir)?;
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let fd = rustix::net::socket_with(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None)?;
        rustix::net::bind(&fd, &address)?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600))?;
        rustix::net::listen(&fd, 64)?;
        poll.watch(&fd, Source::Accept)?;
        self.listener = Some(fd);
        Ok(())
    }

    pub(super) fn is_open(&self, number: u64) -> bool {
        self.open.contains_key(&number)
    }

    pub(super) fn accept(&mut self, poll: &mut Poll) {
        let Some(listener) = &self.listener else {
            return;
        };
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        while let Ok(fd) = rustix::net::accept_with(listener, flags) {
            if self.open.len() >= MAX_CONNECTIONS || !is_trusted(&fd) {
                continue;
            }
            let number = self.next;
            self.next += 1;
            if let Ok(token) = poll.watch(&fd, Source::Connection(number)) {
                let connection = Connection {
                    fd,
                    token,
                    reassembler: Reassembler::default(),
                    unsent: VecDeque::new(),
                    is_subscribed: false,
                };
                self.open.insert(number, connection);
            }
        }
    }

    /// Returns the complete messages that have arrived. Also sends pending packets, because the
    /// same event signals writability.
    pub(super) fn receive(&mut self, number: u64, poll: &mut Poll) -> Vec<BytesMut> {
        let mut calls = Vec::new();
        let Some(connection) = self.open.get_mut(&number) else {
            return calls;
        };
        let mut packet = vec![0; MAX_PACKET];
        let mut usable = true;
        while usable {
            match rustix::net::recv(&connection.fd, &mut packet[..], RecvFlags::empty()) {
                Ok((length @ 1.., _)) => connection.reassembler.push(&packet[..length]),
                Err(rustix::io::Errno::AGAIN | rustix::io::Errno::INTR) => break,
                Ok(_) | Err(_) => usable = false,
            }
            loop {
                match connection.reassembler.next() {
                    Ok(Some(call)) => calls.push(call),
                    Ok(None) => break,
                    Err(error) => {
                        tracing::warn!(%error, "a client sent an invalid message");
                        usable = false;
                        break;
                    }
                }
            }
        }
        usable &= connection.send(poll);
        if !usable {
            self.close(number, poll);
        }
        calls
    }

    /// Subscribes a connection to events.
    pub(super) fn watch(&mut self, number: u64) {
        if let Some(connection) = self.open.get_mut(&number) {
            connection.is_subscribed = true;
        }
    }

    /// Sends replies to callers and events to subscribed connections. Queues what cannot be sent
    /// now.
    pub(super) fn send(&mut self, messages: Vec<OutgoingMessage>, poll: &mut Poll) {
        let mut to_flush = Vec::new();
        for message in messages {
            let (frame, recipient) = match message {
                OutgoingMessage::Reply(Caller { connection, call }, response) => (
                    Frame::Reply(Reply {
                        number: call,
                        response,
                    }),
                    Some(connection),
                ),
                OutgoingMessage::Event(event) => (Frame::Event(event), None),
            };
            let packets = framing::packets(&frame.encode());
            for (number, connection) in &mut self.open {
                if recipient.map_or(connection.is_subscribed, |recipient| recipient == *number) {
                    connection.unsent.extend(packets.iter().cloned());
                    to_flush.push(*number);
                }
            }
        }
        for number in to_flush {
            if self
                .open
                .get_mut(&number)
                .is_some_and(|connection| !connection.send(poll))
            {
                self.close(number, poll);
            }
        }
    }

    /// Sends the queued packets before the supervisor exits.
    pub(super) fn flush(&mut self) {
        let deadline = Instant::now() + FLUSH_TIMEOUT;
        for connection in self.open.values_mut() {
            while let Some(packet) = connection.unsent.front() {
                match rustix::net::send(&connection.fd, packet, SendFlags::NOSIGNAL) {
                    Ok(_) => drop(connection.unsent.pop_front()),
                    Err(rustix::io::Errno::AGAIN) if Instant::now() < deadline => {
                        std::thread::yield_now()
                    }
                    Err(_) => break,
                }
            }
        }
    }

    pub(super) fn close(&mut self, number: u64, poll: &mut Poll) {
        if let Some(connection) = self.open.remove(&number) {
            poll.forget(&connection.fd, connection.token);
        }
    }
}

impl Connection {
    /// Sends as much as the socket accepts. Returns false if the connection must be closed.
    fn send(&mut self, poll: &mut Poll) -> bool {
        while let Some(packet) = self.unsent.front() {
            match rustix::net::send(&self.fd, packet, SendFlags::NOSIGNAL) {
                Ok(_) => drop(self.unsent.pop_front()),
                Err(rustix::io::Errno::AGAIN | rustix::io::Errno::INTR) => break,
                Err(_) => return false,
            }
        }
        self.unsent.len() <= MAX_UNSENT
            && poll
                .want_write(&self.fd, self.token, !self.unsent.is_empty())
                .is_ok()
    }
}

/// Only root and the supervisor's user may send requests, as the mode of the socket also ensures.
fn is_trusted(fd: &OwnedFd) -> bool {
    let own = rustix::process::geteuid();
    sockopt::socket_peercred(fd).is_ok_and(|peer| peer.uid.is_root() || peer.uid == own)
}
