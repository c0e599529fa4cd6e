//! Connects the standard streams and signals of this process to an exec session.

use std::io::{self, Read, Write as _};
use std::time::Duration;

use fleet_exec::MAX_CHUNK;
use fleet_exec::client::{Client, Input, Streams};
use futures::stream::{BoxStream, StreamExt as _};
use rustix::process::Signal;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::pipe::{self, QUEUE_LENGTH, RemoteInput};
use super::tty::{self, Escape};
use super::{CLOSE_TIMEOUT, close, exit_with, signals, time_limit};
use crate::connection::ExecTransport;
use crate::failure::{Failure, Result};
use crate::output::{Console, TerminalMode};

const SIGNALS: [Signal; 7] = [
    Signal::HUP,
    Signal::INT,
    Signal::QUIT,
    Signal::TERM,
    Signal::USR1,
    Signal::USR2,
    Signal::WINCH,
];

/// Runs the session, for at most `limit`. A nonzero exit code of the command is returned as a
/// `Failure` without a message.
pub(super) async fn run(
    console: &mut Console,
    mut client: Client<ExecTransport>,
    limit: Option<Duration>,
) -> Result {
    let has_terminal = client.has_terminal();
    let mut signals = signals::catch(&SIGNALS)?;
    let raw_mode = (has_terminal && console.stdin_is_terminal)
        .then(TerminalMode::raw)
        .flatten();
    let escape = raw_mode.as_ref().map(|_| Escape::LineStart);

    let (to_input, input) = mpsc::channel(QUEUE_LENGTH);
    // Signals and resizes have their own channel, so that they do not wait behind unread input.
    let (to_urgent, urgent) = mpsc::channel(SIGNALS.len());
    let (output, from_output) = mpsc::channel(QUEUE_LENGTH);
    let (stdin, stdout, mut stderr) = console.take_streams();
    let remote = RemoteInput(to_input.clone());
    let reader = pipe::spawn(move || read_input(stdin, remote, escape));
    let mut writer =
        pipe::spawn(move || (pipe::write_output(from_output, stdout, &mut stderr), stderr));

    let result = tokio::select! {
        exit = client.run(Streams { input, urgent, output }) => exit.map_err(Failure::from),
        Ok(Err(failure)) = reader => Err(failure),
        Some(signal) = forward(&mut signals, &to_urgent, has_terminal) => {
            Err(signals::ended_by(signal))
        }
        failure = time_limit(limit) => Err(failure),
    };
    close(client, result.is_ok()).await;

    // After a normal exit, wait without a limit for the output to be read, for example by a pager.
    let wait = if result.is_ok() {
        Duration::MAX
    } else {
        CLOSE_TIMEOUT
    };
    let written = tokio::select! {
        written = timeout(wait, &mut writer) => written,
        Some(signal) = forward(&mut signals, &to_urgent, true) => return Err(signals::ended_by(signal)),
    };
    if let Ok(Ok((written, stderr))) = written {
        console.restore_stderr(stderr);
        written.map_err(|error| write_failure(&error))?;
    }
    match result?.code {
        0 => Ok(()),
        code => Err(exit_with(code)),
    }
}

pub(super) fn write_failure(error: &io::Error) -> Failure {
    match error.kind() {
        io::ErrorKind::BrokenPipe => signals::ended_by(Signal::PIPE),
        _ => Failure::failed(format!("cannot write the output: {error}")),
    }
}

/// Forwards signals to the remote command. Returns the first signal that must end the client
/// instead.
async fn forward(
    signals: &mut BoxStream<'static, Signal>,
    session: &mpsc::Sender<Input>,
    has_terminal: bool,
) -> Option<Signal> {
    // With a terminal, Ctrl-C is sent as a key, so SIGINT and SIGTERM end the client. Without a
    // terminal, the first of them is forwarded and the second ends the client.
    let mut forward_next_interrupt = !has_terminal;
    // Start with a resize, because the terminal size may have changed since the command started.
    let mut signal = Signal::WINCH;
    loop {
        match signal {
            Signal::WINCH if has_terminal => drop(session.try_send(tty::resize())),
            Signal::WINCH => {}
            Signal::HUP => return Some(signal),
            Signal::INT | Signal::TERM if !std::mem::take(&mut forward_next_interrupt) => {
                return Some(signal);
            }
            _ => drop(session.try_send(Input::Signal(signals::linux_number(signal)))),
        }
        signal = signals.next().await?;
    }
}

/// Forwards standard input to the remote command. A read error ends the session, so that the
/// command does not take truncated input as complete. If `escape` is set, typing `~.` at the start
/// of a line disconnects, as in OpenSSH.
pub(super) fn read_input(
    mut stdin: impl Read,
    mut remote: RemoteInput,
    mut escape: Option<Escape>,
) -> Result {
    let mut buffer = vec![0; MAX_CHUNK];
    loop {
        let data = match stdin.read(&mut buffer) {
            Ok(0) => break,
            Ok(length) => &buffer[..length],
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => {
                return Err(Failure::failed(format!("cannot read the input: {error}")));
            }
        };
        let sent = match escape.as_mut().map(|escape| escape.filter(data)) {
            None => remote.write_all(data),
            Some(Some(keys)) => remote.write_all(&keys),
            Some(None) => return Err(signals::ended_by(Signal::HUP)),
        };
        if sent.is_err() {
            break;
        }
    }
    remote.end();
    Ok(())
}
