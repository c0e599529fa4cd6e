//! A non-blocking connection of the process that runs a remote command, such as that of `fleet
//! exec`. The peer is the agent, which relays a client's messages.

use std::{
    io::{self, Read as _, Write as _},
    os::{
        fd::{AsFd as _, BorrowedFd},
        unix::net::UnixStream,
    },
};

use bytes::{Buf as _, BytesMut};
use fleet_proto::v1::{
    SessionExit, SessionMarker, SessionRequest, SessionResponse, session_response::Kind,
};
use rustix::event::PollFlags;

use super::buffers::{Input, Output};
use crate::{MAX_CHUNK, frame};

pub(super) struct Connection {
    socket: UnixStream,
    incoming: BytesMut,
    outgoing: BytesMut,
    sent: SentProgress,
}

#[derive(Default)]
struct SentProgress {
    /// The number of bytes of standard input that were acknowledged.
    input_ack: u64,
    /// The offset of the next byte of output to send.
    output: u64,
    stdout_end: bool,
    exit: bool,
}

impl Connection {
    pub(super) fn new(socket: UnixStream) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        Ok(Self {
            socket,
            incoming: BytesMut::new(),
            outgoing: BytesMut::new(),
            sent: SentProgress::default(),
        })
    }

    pub(super) fn interest(&self) -> (BorrowedFd<'_>, PollFlags) {
        let mut flags = PollFlags::IN;
        flags.set(PollFlags::OUT, !self.outgoing.is_empty());
        (self.socket.as_fd(), flags)
    }

    /// Reads once. Returns whether the connection is still open.
    pub(super) fn receive(&mut self) -> bool {
        let mut buffer = [0; 2 * MAX_CHUNK];
        match self.socket.read(&mut buffer) {
            Ok(length) => {
                self.incoming.extend_from_slice(&buffer[..length]);
                length > 0
            }
            Err(error) => error.kind() == io::ErrorKind::WouldBlock,
        }
    }

    pub(super) fn next_request(&mut self) -> io::Result<Option<SessionRequest>> {
        frame::decode(&mut self.incoming)
    }

    pub(super) fn send(&mut self, kind: Kind) {
        frame::encode(&SessionResponse { kind: Some(kind) }, &mut self.outgoing);
        self.flush();
    }

    /// Sends the acknowledgement, output and exit status that this connection has not carried yet,
    /// until the socket is full.
    pub(super) fn update(
        &mut self,
        input: &Input,
        output: &Output,
        stdout_ended: bool,
        exit: Option<SessionExit>,
    ) {
        while self.flush() {
            let sent = &mut self.sent;
            let kind = if sent.input_ack < input.consumed() {
                sent.input_ack = input.consumed();
                Kind::InputAck(sent.input_ack)
            } else if let Some(chunk) = output.read(sent.output) {
                sent.output = chunk.offset + chunk.data.len() as u64;
                Kind::Output(chunk)
            } else if stdout_ended && !sent.stdout_end {
                sent.stdout_end = true;
                Kind::StdoutEnd(SessionMarker {})
            } else if let Some(exit) = exit.filter(|_| !sent.exit) {
                sent.exit = true;
                Kind::Exit(exit)
            } else {
                return;
            };
            self.send(kind);
        }
    }

    /// Returns whether everything is written. Write errors are ignored, and `receive` detects a
    /// closed connection instead, because the client's last requests may still be unread.
    fn flush(&mut self) -> bool {
        if !self.outgoing.is_empty()
            && let Ok(length) = self.socket.write(&self.outgoing)
        {
            self.outgoing.advance(length);
        }
        self.outgoing.is_empty()
    }
}
