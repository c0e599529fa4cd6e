//! Handles the messages of one connection. Each started channel has a task that runs its program.
//!
//! The helpers for channel requests return `Some(())` if the request succeeded and `None` if it is
//! refused. [`respond`] turns that into the reply.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use russh::{
    ChannelId, ChannelOpenFailure, ChannelWriteHalf, Error, Pty, Sig,
    keys::{Algorithm, PublicKey},
    server::{self, Auth, ChannelOpenHandle, Msg, PublicKeyOffer, VerifiedPublicKey},
};
use rustix::process::Signal;
use tokio::sync::{mpsc, oneshot};
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use super::{Backend, Event, Login, Program, Session, Size, Stdio, input};
use crate::key::fingerprint;

const MAX_CHANNELS: usize = 64;
const MAX_VARIABLES: usize = 32;
/// How long a closed forwarding channel may still deliver its input.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum length of a user name, a host name, or a variable with its value.
const MAX_NAME_BYTES: usize = 255;
/// The type code of standard error in extended data messages (RFC 4254, section 5.2).
const STDERR: u32 = 1;
/// The exit status that ssh uses for its own errors.
const FAILURE_EXIT_STATUS: u32 = 255;

pub(super) struct Handler<B> {
    backend: Arc<B>,
    login: Option<Login>,
    /// Reports the first successful authentication to the creator of this handler.
    login_sender: Option<oneshot::Sender<Login>>,
    channels: BTreeMap<ChannelId, Channel>,
    /// Closed forwarding channels that still deliver their input.
    draining: TaskTracker,
    /// Limits the input that all channels together may queue.
    budget: input::Budget,
}

struct Channel {
    /// The session that the client is still configuring, and the channel's output. Both move to
    /// `task` when the program starts.
    setup: Option<(Session, ChannelWriteHalf<Msg>)>,
    task: Option<AbortOnDropHandle<()>>,
    is_forward: bool,
    stdin: Option<input::Sender>,
    events: mpsc::Sender<Event>,
}

impl<B: Backend> Handler<B> {
    pub(super) fn new(backend: Arc<B>, login_sender: oneshot::Sender<Login>) -> Self {
        Self {
            backend,
            login: None,
            login_sender: Some(login_sender),
            channels: BTreeMap::new(),
            draining: TaskTracker::new(),
            budget: input::Budget::new(),
        }
    }

    async fn authenticate(
        &mut self,
        user: &str,
        key: &PublicKey,
        algorithm: &Algorithm,
    ) -> Option<Login> {
        let fingerprint = fingerprint(key);
        let is_sha1 = matches!(algorithm, Algorithm::Rsa { hash: None });
        let accepted =
            !is_sha1 && is_short_and_printable(user) && self.backend.accepts(&fingerprint).await;
        accepted.then(|| Login {
            user: user.to_owned(),
            fingerprint,
        })
    }

    async fn open(&mut self, channel: russh::Channel<Msg>, reply: ChannelOpenHandle) {
        // Remove finished channels here, because russh does not report the end of a channel that
        // the server closed first.
        self.channels
            .retain(|_, channel| channel.task.as_ref().is_none_or(|task| !task.is_finished()));
        if self.channels.len() + self.draining.len() >= MAX_CHANNELS {
            return reply.reject(ChannelOpenFailure::ResourceShortage).await;
        }
        // Drop the read half. It would get a copy of each message, and block the connection once
        // its queue is full.
        let (_, writer) = channel.split();
        let (stdin, reader) = input::channel();
        let (events, receiver) = mpsc::channel(64);
        let session = Session {
            terminal: None,
            variables: BTreeMap::new(),
            stdio: Stdio {
                stdin: Box::new(reader),
                stdout: Box::new(writer.make_writer()),
                stderr: Box::new(writer.make_writer_ext(Some(STDERR))),
            },
            events: receiver,
        };
        let id = writer.id();
        let channel = Channel {
            setup: Some((session, writer)),
            task: None,
            is_forward: false,
            stdin: Some(stdin),
            events,
        };
        self.channels.insert(id, channel);
        reply.accept().await;
    }

    fn unstarted_session(&mut self, id: ChannelId) -> Option<&mut Session> {
        Some(&mut self.channels.get_mut(&id)?.setup.as_mut()?.0)
    }

    fn set_variable(&mut self, id: ChannelId, name: &str, value: &str) -> Option<()> {
        let variables = &mut self.unstarted_session(id)?.variables;
        let allowed = matches!(name, "TERM" | "COLORTERM" | "LANG") || name.starts_with("LC_");
        let valid = !name.contains('=') && is_short_and_printable(&format!("{name}={value}"));
        (allowed && valid && variables.len() < MAX_VARIABLES).then(|| {
            variables.insert(name.to_owned(), value.to_owned());
        })
    }

    fn start(&mut self, id: ChannelId, program: Program) -> Option<()> {
        let channel = self.channels.get_mut(&id)?;
        let (session, writer) = channel.setup.take()?;
        channel.is_forward = matches!(program, Program::Forward { .. });
        let task = run(
            self.backend.clone(),
            self.login.clone()?,
            program,
            session,
            writer,
        );
        channel.task = Some(AbortOnDropHandle::new(tokio::spawn(task)));
        Some(())
    }

    fn notify(&self, id: ChannelId, event: Event) -> Option<()> {
        self.channels.get(&id)?.events.try_send(event).ok()
    }
}

async fn run(
    backend: Arc<impl Backend>,
    login: Login,
    program: Program,
    session: Session,
    writer: ChannelWriteHalf<Msg>,
) {
    let is_forward = matches!(program, Program::Forward { .. });
    let newline = if session.terminal.is_some() {
        "\r\n"
    } else {
        "\n"
    };
    let result = backend.run(&login, program, session).await;
    // Sending fails only if the connection has ended.
    if !is_forward {
        if let Err(message) = &result {
            let text = format!("fleet: {message}\n").replace('\n', newline);
            let _ = writer.extended_data_bytes(STDERR, text).await;
        }
        let _ = writer
            .exit_status(result.unwrap_or(FAILURE_EXIT_STATUS))
            .await;
    }
    let _ = writer.eof().await;
    let _ = writer.close().await;
}

impl<B: Backend> server::Handler for Handler<B> {
    type Error = Error;

    async fn auth_publickey_offered(
        &mut self,
        user: &str,
        offer: PublicKeyOffer<'_>,
    ) -> Result<Auth, Error> {
        let login = self
            .authenticate(user, offer.public_key, offer.algorithm)
            .await;
        Ok(login.map_or_else(Auth::reject, |_| Auth::Accept))
    }

    async fn auth_publickey(
        &mut self,
        user: &str,
        key: VerifiedPublicKey<'_>,
    ) -> Result<Auth, Error> {
        self.login = self.authenticate(user, key.public_key, key.algorithm).await;
        let Some(login) = self.login.clone() else {
            return Ok(Auth::reject());
        };
        if let Some(login_sender) = self.login_sender.take() {
            let _ = login_sender.send(login);
        }
        Ok(Auth::Accept)
    }

    async fn channel_open_session(
        &mut self,
        channel: russh::Channel<Msg>,
        reply: ChannelOpenHandle,
        _: &mut server::Session,
    ) -> Result<(), Error> {
        self.open(channel, reply).await;
        Ok(())
    }

    async fn channel_open_direct_tcpip(
        &mut self,
        channel: russh::Channel<Msg>,
        host: &str,
        port: u32,
        _: &str,
        _: u32,
        reply: ChannelOpenHandle,
        _: &mut server::Session,
    ) -> Result<(), Error> {
        // Dropping `reply` refuses the channel.
        let (Some(login), Ok(port), true) = (
            &self.login,
            u16::try_from(port),
            is_short_and_printable(host),
        ) else {
            return Ok(());
        };
        if let Err(reason) = self.backend.may_forward(login) {
            let code = ChannelOpenFailure::AdministrativelyProhibited.code();
            reply
                .reject(ChannelOpenFailure::Other { code, reason })
                .await;
            return Ok(());
        }
        let (id, host) = (channel.id(), host.to_owned());
        self.open(channel, reply).await;
        self.start(id, Program::Forward { host, port });
        Ok(())
    }

    async fn pty_request(
        &mut self,
        id: ChannelId,
        term: &str,
        columns: u32,
        rows: u32,
        _: u32,
        _: u32,
        _: &[(Pty, u32)],
        session: &mut server::Session,
    ) -> Result<(), Error> {
        self.set_variable(id, "TERM", term);
        let outcome = self
            .unstarted_session(id)
            .map(|unstarted| unstarted.terminal = Some(size(rows, columns)));
        respond(session, id, outcome)
    }

    async fn env_request(
        &mut self,
        id: ChannelId,
        name: &str,
        value: &str,
        session: &mut server::Session,
    ) -> Result<(), Error> {
        respond(session, id, self.set_variable(id, name, value))
    }

    async fn x11_request(
        &mut self,
        id: ChannelId,
        _: bool,
        _: &str,
        _: &str,
        _: u32,
        session: &mut server::Session,
    ) -> Result<(), Error> {
        session.channel_failure(id)
    }

    async fn shell_request(
        &mut self,
        id: ChannelId,
        session: &mut server::Session,
    ) -> Result<(), Error> {
        respond(session, id, self.start(id, Program::Shell))
    }

    async fn exec_request(
        &mut self,
        id: ChannelId,
        line: &[u8],
        session: &mut server::Session,
    ) -> Result<(), Error> {
        let program = str::from_utf8(line).ok().map(Program::from_command);
        respond(
            session,
            id,
            program.and_then(|program| self.start(id, program)),
        )
    }

    async fn subsystem_request(
        &mut self,
        id: ChannelId,
        name: &str,
        session: &mut server::Session,
    ) -> Result<(), Error> {
        match name {
            "sftp" => respond(session, id, self.start(id, Program::Sftp)),
            _ => session.channel_failure(id),
        }
    }

    async fn window_change_request(
        &mut self,
        id: ChannelId,
        columns: u32,
        rows: u32,
        _: u32,
        _: u32,
        session: &mut server::Session,
    ) -> Result<(), Error> {
        respond(
            session,
            id,
            self.notify(id, Event::Resize(size(rows, columns))),
        )
    }

    async fn signal(
        &mut self,
        id: ChannelId,
        signal: Sig,
        session: &mut server::Session,
    ) -> Result<(), Error> {
        let signal = match signal {
            Sig::HUP => Signal::HUP,
            Sig::INT => Signal::INT,
            Sig::KILL => Signal::KILL,
            Sig::QUIT => Signal::QUIT,
            Sig::TERM => Signal::TERM,
            Sig::USR1 => Signal::USR1,
            Sig::Custom(name) if name == "USR2" => Signal::USR2,
            _ => return session.channel_failure(id),
        };
        respond(session, id, self.notify(id, Event::Signal(signal.as_raw())))
    }

    async fn data(
        &mut self,
        id: ChannelId,
        data: &[u8],
        _: &mut server::Session,
    ) -> Result<(), Error> {
        let stdin = self
            .channels
            .get(&id)
            .and_then(|channel| channel.stdin.as_ref());
        if let Some(stdin) = stdin {
            self.budget.send(stdin, data).await;
        }
        Ok(())
    }

    fn adjust_window(&mut self, _: ChannelId, _: u32) -> u32 {
        self.budget.window()
    }

    async fn channel_eof(&mut self, id: ChannelId, _: &mut server::Session) -> Result<(), Error> {
        if let Some(channel) = self.channels.get_mut(&id) {
            channel.stdin = None;
        }
        Ok(())
    }

    async fn channel_close(&mut self, id: ChannelId, _: &mut server::Session) -> Result<(), Error> {
        // Let a port forward deliver its queued input, because a client closes the channel as soon
        // as it has sent its last byte.
        let forward = self
            .channels
            .remove(&id)
            .filter(|channel| channel.is_forward);
        if let Some(task) = forward.and_then(|channel| channel.task) {
            self.draining
                .spawn(tokio::time::timeout(DRAIN_TIMEOUT, task));
        }
        Ok(())
    }
}

fn respond(session: &mut server::Session, id: ChannelId, outcome: Option<()>) -> Result<(), Error> {
    match outcome {
        Some(()) => session.channel_success(id),
        None => session.channel_failure(id),
    }
}

fn is_short_and_printable(text: &str) -> bool {
    text.len() <= MAX_NAME_BYTES && !text.contains(char::is_control)
}

fn size(rows: u32, columns: u32) -> Size {
    Size {
        rows: rows.try_into().unwrap_or(u16::MAX),
        columns: columns.try_into().unwrap_or(u16::MAX),
    }
}
