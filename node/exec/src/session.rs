//! The event loop of a session process, which runs one `fleet exec` command or job and serves at
//! most one client at a time.
//!
//! `fleet/v1/session.proto` describes the protocol. A client may send at most `WINDOW` bytes of
//! unacknowledged input, so the socket can always be read, and a signal never waits behind input.

mod buffers;
mod command;
mod connection;
mod relay;
#[cfg(test)]
mod tests;

use std::{
    collections::VecDeque,
    fs::File,
    io::{self, Write as _},
    os::{
        fd::{AsFd as _, OwnedFd},
        unix::{net::UnixListener, process::ExitStatusExt as _},
    },
    process::ExitStatus,
    time::{Duration, Instant},
};

use fleet_proto::internal::Compressed;
use fleet_proto::v1::{
    SessionExit, SessionMarker, SessionOpen, SessionOpened, session_request::Kind as Request,
    session_response::Kind as Response,
};
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    process::Signal,
};

pub use self::command::{Command, Streams};
use self::{
    buffers::{Input, Output},
    connection::Connection,
};
use crate::{MAX_CHUNK, terminal};

/// How many clients of a job are remembered, so that a replaced one cannot take the job back.
const REMEMBERED_CLIENTS: usize = 64;

pub struct Options {
    pub listener: UnixListener,
    /// Becomes readable when the command must be sent SIGTERM.
    pub terminate: OwnedFd,
    /// How long a client may be disconnected before it counts as having closed the session.
    pub reconnect_timeout: Duration,
    /// Set if the command is a job, which continues when its client closes the session. Other
    /// commands get SIGHUP.
    pub job: Option<Job>,
    /// The stream that the client sends or receives compressed.
    pub compressed: Compressed,
}

pub struct Job {
    /// Whether a client is about to attach. If not, the job has no input unless it has a terminal.
    pub attached: bool,
    /// These files receive copies of standard output and standard error.
    pub log: [File; 2],
}

enum Client {
    Connected(Connection),
    /// The client is disconnected. Its output is kept until this time.
    AwaitingReconnect(Instant),
    /// No client is connected or expected to reconnect.
    Gone,
}

struct Session {
    options: Options,
    command: Command,
    input: Input,
    output: Output,
    client: Client,
    /// The ids of recent clients, with the current one first.
    recent_client_ids: VecDeque<String>,
    /// A connection whose first message has not arrived.
    pending_connection: Option<Connection>,
    terminating: bool,
}

/// Serves clients until the command has ended and no client needs its output.
pub fn run(mut command: Command, options: Options) -> io::Result<ExitStatus> {
    command.start_relays(options.compressed)?;
    options.listener.set_nonblocking(true)?;
    let mut session = Session {
        command,
        input: Input::default(),
        output: Output::default(),
        client: Client::AwaitingReconnect(Instant::now() + options.reconnect_timeout),
        recent_client_ids: VecDeque::new(),
        pending_connection: None,
        terminating: false,
        options,
    };
    if let Some(Job {
        attached: false, ..
    }) = session.options.job
    {
        session.client = Client::Gone;
        session.input.ended = true;
    }
    loop {
        session.transfer();
        if let Client::Gone = session.client {
            if session.options.job.is_none() {
                drop(session.options);
                return session.command.hang_up();
            }
            if let Some(status) = session.command.finished() {
                return Ok(status);
            }
            session.output.evict_if_full();
        }
        session.handle_events()?;
    }
}

impl Session {
    /// Moves data as far as is possible without blocking.
    fn transfer(&mut self) {
        self.command.write(&mut self.input);
        let mut buffer = [0; MAX_CHUNK];
        // Read standard error (1) before standard output (0), so that bulk output cannot starve it.
        for stream in [1, 0] {
            if let Some(data) = self
                .command
                .read(stream, &mut buffer[..self.output.capacity()])
            {
                self.output.push(data, stream == 1);
                if let Some(job) = &mut self.options.job {
                    // A broken log must not end the job.
                    let _ = job.log[stream].write_all(data);
                }
            }
        }
        if let Client::Connected(connection) = &mut self.client {
            let stdout_ended = self.command.streams.outputs[0].is_none();
            let exit = self.command.finished().map(exit_message);
            connection.update(&self.input, &self.output, stdout_ended, exit);
        }
    }

    fn handle_events(&mut self) -> io::Result<()> {
        let [listener, terminate, exit, input, ..] = self.wait()?;
        if !terminate.is_empty() {
            self.terminating = true;
            self.command.signal(Signal::TERM);
        }
        if !exit.is_empty() {
            self.command.reap()?;
        }
        // Detect the hangup here, because writing to a terminal that no process has open does not
        // fail.
        if input.contains(PollFlags::HUP) {
            self.command.streams.input = None;
        }
        if !listener.is_empty() {
            let accepted = self.options.listener.accept();
            self.pending_connection = accepted
                .and_then(|(socket, _)| Connection::new(socket))
                .ok();
        }
        self.read_open();
        if self.read_requests().is_err() {
            self.client = Client::Gone;
        }
        if let Client::AwaitingReconnect(deadline) = self.client
            && (self.terminating || deadline <= Instant::now())
        {
            self.client = Client::Gone;
        }
        Ok(())
    }

    fn wait(&self) -> io::Result<[PollFlags; 8]> {
        let Streams { input, outputs, .. } = &self.command.streams;
        let reading = self.output.capacity() > 0 && outputs.iter().any(Option::is_some);
        let input = input.as_ref().filter(|_| !self.input.pending.is_empty());
        let (client, reconnect) = match &self.client {
            Client::Connected(connection) => (Some(connection), None),
            Client::AwaitingReconnect(deadline) => (None, Some(*deadline)),
            Client::Gone => (None, None),
        };
        let readable = |fd| (OwnedFd::as_fd(fd), PollFlags::IN);
        let interests = [
            Some((self.options.listener.as_fd(), PollFlags::IN)),
            (!self.terminating).then_some(readable(&self.options.terminate)),
            self.command.pidfd.as_ref().map(readable),
            input.map(|fd| (fd.as_fd(), PollFlags::OUT)),
            outputs[0].as_ref().filter(|_| reading).map(readable),
            outputs[1].as_ref().filter(|_| reading).map(readable),
            self.pending_connection.as_ref().map(Connection::interest),
            client.map(Connection::interest),
        ];
        let timeout = reconnect.and_then(|deadline| {
            Timespec::try_from(deadline.saturating_duration_since(Instant::now())).ok()
        });
        let fds = interests.iter().flatten();
        let mut fds: Vec<_> = fds.map(|(fd, flags)| PollFd::new(fd, *flags)).collect();
        rustix::io::retry_on_intr(|| poll(&mut fds, timeout.as_ref()))?;
        let mut events = fds.iter().map(PollFd::revents);
        Ok(interests.map(|fd| fd.and_then(|_| events.next()).unwrap_or(PollFlags::empty())))
    }

    fn read_open(&mut self) {
        let Some(mut connection) = self.pending_connection.take() else {
            return;
        };
        let is_open = connection.receive();
        match connection.next_request() {
            Ok(Some(request)) => {
                if let Some(Request::Open(open)) = request.kind {
                    self.open(connection, open);
                }
            }
            Ok(None) if is_open => self.pending_connection = Some(connection),
            _ => {}
        }
    }

    /// Makes `connection` the current one, and closes the previous one. If the previous connection
    /// belonged to another client, that client gets `Replaced` when it reconnects.
    fn open(&mut self, mut connection: Connection, open: SessionOpen) {
        let terminal = self.command.streams.terminal.is_some();
        match self.recent_client_ids.iter().position(|id| *id == open.id) {
            Some(0) => {}
            Some(_) => return connection.send(Response::Replaced(SessionMarker {})),
            None => {
                self.recent_client_ids.push_front(open.id);
                self.recent_client_ids.truncate(REMEMBERED_CLIENTS);
                self.input.restart(terminal);
            }
        }
        connection.send(Response::Opened(SessionOpened {
            output_offset: self.output.acknowledge(open.output_offset),
            terminal,
        }));
        self.client = Client::Connected(connection);
    }

    /// Fails if the client violates the protocol.
    fn read_requests(&mut self) -> io::Result<()> {
        let Client::Connected(connection) = &mut self.client else {
            return Ok(());
        };
        let is_open = connection.receive();
        while let Some(request) = connection.next_request()? {
            match request.kind {
                Some(Request::Input(input)) => self.input.push(&input)?,
                Some(Request::OutputAck(offset)) => _ = self.output.acknowledge(offset),
                Some(Request::Resize(size)) => {
                    if let Some(master) = &self.command.streams.terminal {
                        let _ = terminal::resize(master, size);
                    }
                }
                Some(Request::Signal(number)) => {
                    if let Some(signal) = Signal::from_named_raw(number) {
                        self.command.signal(signal);
                    }
                }
                Some(Request::Close(_)) => {
                    self.client = Client::Gone;
                    return Ok(());
                }
                // Ignore unknown requests. A session outlives upgrades, so they can come from a
                // later version.
                Some(Request::Open(_)) | None => {}
            }
        }
        if !is_open {
            self.client =
                Client::AwaitingReconnect(Instant::now() + self.options.reconnect_timeout);
        }
        Ok(())
    }
}

fn exit_message(status: ExitStatus) -> SessionExit {
    let signal = status.signal().unwrap_or(0);
    SessionExit {
        code: status.code().unwrap_or(128 + signal).cast_unsigned(),
        signal,
    }
}
