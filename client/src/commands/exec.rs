//! `exec`, and the handling of exec sessions that `attach`, `cp` and `proxy` share with it. An exec
//! session is a remote command with its streams; [`Session`] is the state of this `fleet` command.

pub(super) mod copy;
pub(super) mod pipe;
pub(super) mod proxy;
pub(super) mod signals;
mod stdio;
pub(super) mod transfer;
mod tty;

use std::time::Duration;

use fleet_exec::client::{Client, Error};
use fleet_proto::v1::session_open::Mode;
use fleet_proto::v1::{ExecTarget, SessionCommand, SessionMarker, TerminalSize};

use crate::args::ExecArgs;
use crate::connection::{ExecTransport, request_id};
use crate::exit::Exit;
use crate::failure::{Failure, Result};
use crate::session::Session;

/// The minimum time to retry opening an exec session. It covers an election or a `fleetd` restart.
const OPEN_TIMEOUT: Duration = Duration::from_secs(15);

/// How long to wait for the node to confirm that the exec session is closed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long to wait for the `close` message to be sent after the command has exited. It only has to
/// reach the socket; waiting for its confirmation would cost a round trip.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(5);

pub(super) async fn run(session: &mut Session, options: ExecArgs) -> Result {
    let mut command = SessionCommand {
        argv: argv(options.command),
        ..SessionCommand::default()
    };
    if options.tty || (terminal(session).is_some() && !options.no_tty) {
        let name = session.invocation.variable("TERM").unwrap_or("xterm");
        command.env.insert("TERM".to_owned(), name.to_owned());
        command.terminal = Some(tty::size());
    }
    let client = start(session, &options.target, command).await?;
    let limit = session.globals.timeout;
    stdio::run(&mut session.console, client, limit).await
}

/// Connects the standard streams to a running job.
pub(super) async fn attach(
    session: &mut Session,
    app: &str,
    environment: &str,
    job: &str,
) -> Result {
    let target = ExecTarget {
        request_id: request_id(),
        app: app.to_owned(),
        environment: environment.to_owned(),
        name: job.to_owned(),
        ..ExecTarget::default()
    };
    let transport = ExecTransport::new(session.connection().await?, target);
    let client = open(session, transport, Mode::Attach(SessionMarker {})).await?;
    stdio::run(&mut session.console, client, None).await
}

/// Returns the size of the terminal, if standard input and output are both terminals.
pub(super) fn terminal(session: &Session) -> Option<TerminalSize> {
    (session.console.stdin_is_terminal && session.console.stdout_is_terminal).then(tty::size)
}

/// Wraps the command in `sh -c` if it is one argument that contains shell syntax.
pub(super) fn argv(words: Vec<String>) -> Vec<String> {
    let is_syntax = |c: char| c.is_whitespace() || "|&;<>()$`*?".contains(c);
    match &words[..] {
        [line] if line.contains(is_syntax) => vec!["sh".into(), "-c".into(), line.clone()],
        _ => words,
    }
}

async fn transport(session: &mut Session, name: &str) -> Result<ExecTransport> {
    let connection = session.connection().await?;
    // Without an explicit app, the cluster uses the app that is named like the current directory if
    // it exists, and otherwise the app of the context (the saved connection settings).
    let (app, preferred_app) = match session.named_app()? {
        Some(app) => (app, None),
        None => (session.context_app(), session.directory_name()),
    };
    let target = ExecTarget {
        request_id: request_id(),
        app,
        preferred_app: preferred_app.unwrap_or_default(),
        environment: session.environment(),
        name: name.to_owned(),
        process: None,
    };
    Ok(ExecTransport::new(connection, target))
}

async fn start(
    session: &mut Session,
    target: &str,
    command: SessionCommand,
) -> Result<Client<ExecTransport>> {
    let transport = transport(session, target).await?;
    open(session, transport, Mode::Start(command)).await
}

async fn open(
    session: &mut Session,
    transport: ExecTransport,
    mode: Mode,
) -> Result<Client<ExecTransport>> {
    session.connection().await?.establish().await?;
    let timeout = session
        .globals
        .timeout
        .unwrap_or_default()
        .max(OPEN_TIMEOUT);
    let notices = transport.notices.clone();
    let client = Client::open(transport, mode, timeout).await?;
    for notice in notices.get().into_iter().flatten() {
        session.console.eprintln(&format!("note: {notice}"));
    }
    Ok(client)
}

async fn close(client: Client<ExecTransport>, has_exited: bool) {
    // A job counts as running until the node has received `close`, so wait for the confirmation.
    let timeout = if has_exited && !client.is_attached_to_job() {
        FLUSH_TIMEOUT
    } else {
        CLOSE_TIMEOUT
    };
    client.close(timeout).await;
}

/// Returns a timeout error when `limit` has passed. Without a limit it never returns.
async fn time_limit(limit: Option<Duration>) -> Failure {
    tokio::time::sleep(limit.unwrap_or(Duration::MAX)).await;
    Failure::timed_out("the command did not end within --timeout")
}

/// Returns a `Failure` that makes the client exit with `code` and print nothing.
pub(super) fn exit_with(code: impl TryInto<u8>) -> Failure {
    Failure::new(Exit::Command(code.try_into().unwrap_or(u8::MAX)), "", "")
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match &error {
            Error::Refused(status) => status.into(),
            Error::Disconnected(_) => {
                Self::new(Exit::TimedOut, "OUTCOME_UNKNOWN", error.to_string())
                    .hint("the command may have run; see fleet events and fleet node list")
            }
            Error::Closed | Error::Replaced | Error::MissedOutput(_) => {
                Self::failed(error.to_string())
            }
        }
    }
}
