//! `fleet cp`: the source side packs the files into an archive, and the destination side unpacks
//! it.

mod kept;

use std::io;
use std::path::Path;

use fleet_exec::client::Streams;
use fleet_exec::tools::{self, Tool, Totals};
use fleet_proto::v1::ReadKeptRequest;
use futures::StreamExt as _;
use tokio::sync::mpsc;

use super::pipe::{self, QUEUE_LENGTH, RemoteInput, StderrTail};
use super::{close, signals, start, time_limit};
use crate::args::CopyArgs;
use crate::failure::{Failure, Result};
use crate::session::Session;

pub(crate) async fn run(session: &mut Session, options: CopyArgs) -> Result {
    let directory = session.invocation.directory.clone();
    if let Some(id) = options.kept
        && options.destination.is_none()
    {
        return kept::list(session, id, options.source).await;
    }
    let destination = options.destination.unwrap_or_default();
    let totals = match (
        options.kept,
        parse_remote_path(&options.source),
        parse_remote_path(&destination),
    ) {
        (Some(id), ..) => {
            let (name, destination) = (base_name(&options.source), directory.join(destination));
            let request = ReadKeptRequest {
                id,
                path: options.source,
                without_data: false,
            };
            kept::read(session, request, move |from| {
                tools::unpack(from, &destination, &name)
            })
            .await?
        }
        (_, Some((target, path)), None) => {
            let (name, destination) = (base_name(&path), directory.join(&destination));
            let unpack = move |from, _: &mut _, _: &mut _| tools::unpack(from, &destination, &name);
            transfer(session, target, Tool::Pack { path }, unpack).await?
        }
        (_, None, Some((target, path))) if !options.source.is_empty() => {
            let (name, source) = (base_name(&options.source), directory.join(&options.source));
            let unreadable = |error| Failure::unreadable(Path::new(&options.source), &error);
            source.metadata().map_err(unreadable)?;
            let pack = move |_, to: &mut RemoteInput, warnings: &mut StderrTail| {
                tools::pack(&source, to, &mut |text| {
                    warnings.push(format!("{text}\n").as_bytes())
                })
            };
            transfer(session, target, Tool::Unpack { path, name }, pack).await?
        }
        _ => {
            return Err(Failure::usage("cp needs one local path and one path in a frontend")
                .hint("for example: fleet cp web:~/dump . (write a local name with a colon as ./NAME)"));
        }
    };
    let Totals { files, bytes } = totals;
    session
        .console
        .print_json(&serde_json::json!({ "files": files, "bytes": bytes }))
}

/// Runs `tool`, the remote half of the copy, in the frontend, and connects its output and input to
/// the function `local`.
async fn transfer(
    session: &mut Session,
    target: &str,
    tool: Tool,
    local: impl FnOnce(io::PipeReader, &mut RemoteInput, &mut StderrTail) -> io::Result<Totals>
    + Send
    + 'static,
) -> Result<Totals> {
    let (from_tool, stdout) = io::pipe().map_err(failed)?;
    let mut client = start(session, target, tool.into()).await?;
    let mut signals = signals::catch(&signals::INTERRUPTS)?;
    let (to_input, input) = mpsc::channel(QUEUE_LENGTH);
    let (output, from_output) = mpsc::channel(QUEUE_LENGTH);
    let mut to_tool = RemoteInput(to_input.clone());
    let mut local = pipe::spawn(move || {
        let mut warnings = StderrTail::default();
        let totals = local(from_tool, &mut to_tool, &mut warnings);
        to_tool.end();
        (totals, warnings)
    });
    let messages = pipe::spawn(move || {
        let mut messages = StderrTail::default();
        // The error is ignored: a write fails only if `local` has failed, which is reported below.
        drop(pipe::write_output(from_output, stdout, &mut messages));
        messages
    });

    let limit = session.globals.timeout;
    let exit = tokio::select! {
        exit = client.run(Streams::new(input, output)) => exit.map_err(Failure::from),
        Some(signal) = signals.next() => Err(signals::ended_by(signal)),
        failure = time_limit(limit) => Err(failure),
    };
    close(client, exit.is_ok()).await;
    // Wait for the local thread even after a signal, so that it removes the incomplete file.
    let (totals, warnings) = tokio::select! {
        done = &mut local => done.map_err(failed)?,
        Some(signal) = signals.next() => return Err(signals::ended_by(signal)),
    };
    // These errors only mean that the remote side has failed. Its own message is reported below.
    let secondary_errors = [io::ErrorKind::UnexpectedEof, io::ErrorKind::BrokenPipe];
    if let Err(error) = &totals
        && !secondary_errors.contains(&error.kind())
    {
        return Err(failed(error));
    }
    let (code, messages) = (exit?.code, messages.await.map_err(failed)?);
    if code != 0 {
        return Err(Failure::failed(format!(
            "{target}: {}",
            messages.reason(code)
        )));
    }
    for line in warnings.text().lines().chain(messages.text().lines()) {
        session.console.warn(line);
    }
    totals.map_err(failed)
}

fn failed(error: impl ToString) -> Failure {
    Failure::failed(error.to_string())
}

/// Splits `NAME:PATH`. Returns `None` for a local path, which includes any text with a slash or a
/// dot before the first colon.
fn parse_remote_path(text: &str) -> Option<(&str, String)> {
    let (name, path) = text.split_once(':')?;
    let path = if path.is_empty() { "." } else { path };
    (!name.is_empty() && !name.contains(['/', '.'])).then(|| (name, path.to_owned()))
}

/// Returns the name that the copy gets if the destination is a directory. The result `.` means that
/// the contents of the source are copied directly into that directory.
fn base_name(path: &str) -> String {
    let last = path.rsplit('/').find(|part| !part.is_empty());
    last.filter(|&part| !matches!(part, ".." | "~"))
        .unwrap_or(".")
        .to_owned()
}
