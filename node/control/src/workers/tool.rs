//! Runs a tool of a database, such as its dump program, in the container of the database server.

use std::{io, pin::pin, sync::Arc};

use bytes::Bytes;
use fleet_exec::client::{Input, Output};
use fleet_model::cause::with_inline_output;
use fleet_model::ids::FrontendId;
use fleet_model::rules::write_only::Mask;
use fleet_proto::{internal::Compressed, v1::SessionCommand};
use futures::{Stream, StreamExt as _, stream};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::{context::Context, workers::exec};

/// How much of the end of stderr is kept. It becomes part of the replicated state.
const STDERR_BYTES: usize = 1_000;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("exit status {}", with_inline_output(.code, .stderr))]
    Failed { code: u32, stderr: String },
    #[error("its tool was ended by signal {0}")]
    Killed(i32),
    #[error("{}", .0.message())]
    Session(Status),
    #[error("the leader cannot read the snapshot: {0}")]
    Input(io::Error),
    #[error("the database has no such tool")]
    Unsupported,
}

impl Error {
    /// Whether the tool was prevented from finishing, as opposed to failing by itself or not
    /// existing.
    pub(crate) fn is_interruption(&self) -> bool {
        !matches!(self, Self::Failed { .. } | Self::Unsupported)
    }
}

/// Runs `argv` in the container of the database server `process`, and succeeds if it exits with
/// status 0. It runs in a session, as with `fleet exec`.
pub(crate) async fn run(
    context: &Arc<Context>,
    process: FrontendId,
    argv: Vec<String>,
    stdin: impl Stream<Item = io::Result<Bytes>>,
    stdout: Option<mpsc::Sender<Bytes>>,
) -> Result<(), Error> {
    run_compressed(context, process, argv, Compressed::None, stdin, stdout).await
}

/// Like [`run`]. One of the streams is compressed with zstd, and the worker converts it.
pub(crate) async fn run_compressed(
    context: &Arc<Context>,
    process: FrontendId,
    argv: Vec<String>,
    compressed: Compressed,
    stdin: impl Stream<Item = io::Result<Bytes>>,
    stdout: Option<mpsc::Sender<Bytes>>,
) -> Result<(), Error> {
    // A session without arguments would run a shell on the input.
    if argv.is_empty() {
        return Err(Error::Unsupported);
    }
    let command = SessionCommand {
        argv,
        ..SessionCommand::default()
    };
    // `input` must outlive the session, which ends when the channel is closed.
    let (input, inputs) = mpsc::channel(1);
    let (output, outputs) = mpsc::channel(1);
    let session = exec::run_unrecorded(context, process, command, compressed, inputs, output);
    let session = async { session.await.map_err(Error::Session) };
    let drained = async { Ok(drain(outputs, stdout).await) };
    let (exit, (), stderr) = tokio::try_join!(session, feed(stdin, &input), drained)?;
    match (exit.code, exit.signal) {
        (0, _) => Ok(()),
        (code, 0) => {
            let stderr = Mask::of_process(&context.local_state(), process).apply(&stderr);
            Err(Error::Failed { code, stderr })
        }
        (_, signal) => Err(Error::Killed(signal)),
    }
}

/// Runs two tools, each in its server, with the output of the first as the input of the second.
pub(crate) async fn pipe(
    context: &Arc<Context>,
    from: (FrontendId, Vec<String>),
    to: (FrontendId, Vec<String>),
) -> Result<(), Error> {
    let (stdout, chunks) = mpsc::channel(1);
    let write = run(context, from.0, from.1, stream::empty(), Some(stdout));
    let read = run(
        context,
        to.0,
        to.1,
        ReceiverStream::new(chunks).map(Ok),
        None,
    );
    tokio::try_join!(biased; write, read).map(drop)
}

/// Sends EOF only after all input was read, so that the tool cannot succeed with truncated input.
async fn feed(
    stdin: impl Stream<Item = io::Result<Bytes>>,
    input: &mpsc::Sender<Input>,
) -> Result<(), Error> {
    let mut stdin = pin!(stdin);
    while let Some(chunk) = stdin.next().await {
        let chunk = Input::Data(chunk.map_err(Error::Input)?);
        if input.send(chunk).await.is_err() {
            // The tool has exited, and its status has the reason.
            return Ok(());
        }
    }
    drop(input.send(Input::Eof).await);
    Ok(())
}

/// Forwards stdout, and returns the end of stderr as one line.
async fn drain(mut outputs: mpsc::Receiver<Output>, stdout: Option<mpsc::Sender<Bytes>>) -> String {
    let mut stderr = Vec::new();
    while let Some(output) = outputs.recv().await {
        match (output, &stdout) {
            (Output::Stdout(chunk), Some(stdout)) => drop(stdout.send(chunk).await),
            (Output::Stderr(chunk), _) => {
                stderr.extend_from_slice(&chunk);
                stderr.drain(..stderr.len().saturating_sub(STDERR_BYTES));
            }
            _ => {}
        }
    }
    let text = String::from_utf8_lossy(&stderr);
    let words = text.split(|c: char| c.is_whitespace() || c.is_control());
    words
        .filter(|word| !word.is_empty())
        .collect::<Vec<_>>()
        .join(" ")
}
