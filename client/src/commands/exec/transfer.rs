//! Runs a command that reads or writes a large stream, such as a dump, and shows its progress.

use std::io::{self, Read, Write};
use std::time::Duration;

use fleet_exec::client::Streams;
use fleet_proto::v1::SessionCommand;
use futures::StreamExt as _;
use indicatif::{HumanBytes, ProgressBar};
use tokio::sync::mpsc;

use super::pipe::{self, QUEUE_LENGTH, RemoteInput, StderrTail};
use super::{close, signals, start, stdio, time_limit};
use crate::failure::{Failure, Result};
use crate::output::Console;
use crate::session::Session;

const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// Runs `argv` next to `target` (a frontend or a resource), as `fleet exec` does, with `source` as
/// its input and `destination` as its output, and returns the number of bytes that it read and
/// wrote. If the command fails, its standard error becomes the error message. Otherwise its
/// standard error is printed as warnings.
pub(crate) async fn run(
    session: &mut Session,
    target: &str,
    argv: Vec<String>,
    source: impl Read + Send + 'static,
    destination: impl Write + Send + 'static,
) -> Result<u64> {
    let mut signals = signals::catch(&signals::INTERRUPTS)?;
    let command = SessionCommand {
        argv,
        ..SessionCommand::default()
    };
    let mut client = tokio::select! {
        client = start(session, target, command) => client?,
        Some(signal) = signals.next() => return Err(signals::ended_by(signal)),
    };

    // One counter for each direction, because two threads that share one can lose an update.
    let (sent, received) = (ProgressBar::hidden(), ProgressBar::hidden());
    let (source, destination) = (sent.wrap_read(source), received.wrap_write(destination));
    let bytes = || sent.position() + received.position();
    let (to_input, input) = mpsc::channel(QUEUE_LENGTH);
    let (output, from_output) = mpsc::channel(QUEUE_LENGTH);
    let remote = RemoteInput(to_input.clone());
    let reader = pipe::spawn(move || stdio::read_input(source, remote, None));
    let writer = pipe::spawn(move || {
        let mut messages = StderrTail::default();
        pipe::write_output(from_output, destination, &mut messages).map(|()| messages)
    });

    let limit = session.globals.timeout;
    let work = async { tokio::join!(client.run(Streams::new(input, output)), writer) };
    let result = tokio::select! {
        result = work => Ok(result),
        Ok(Err(failure)) = reader => Err(failure),
        Some(signal) = signals.next() => Err(signals::ended_by(signal)),
        failure = time_limit(limit) => Err(failure),
        never = show_progress(&session.console, bytes) => match never {},
    };
    close(client, matches!(result, Ok((Ok(_), _)))).await;

    // A local error also makes the remote command fail, so it is reported first.
    let (exit, written) = result?;
    let written = written.unwrap_or_else(|error| Err(io::Error::other(error)));
    let messages = written.map_err(|error| stdio::write_failure(&error))?;
    match (exit?.code, messages.text()) {
        (0, warnings) => {
            for line in warnings.lines() {
                session.console.warn(line);
            }
            Ok(bytes())
        }
        (code, text) if text.is_empty() => Err(Failure::failed(messages.reason(code))),
        (_, text) => Err(Failure::failed(text)),
    }
}

async fn show_progress(console: &Console, bytes: impl Fn() -> u64) -> std::convert::Infallible {
    let mut ticks = tokio::time::interval(PROGRESS_INTERVAL);
    loop {
        ticks.tick().await;
        console.task_details(&[HumanBytes(bytes()).to_string()]);
    }
}
