//! Connects an SSH channel to a command in a frontend.

use std::{io, sync::Arc};

use fleet_exec::{
    MAX_CHUNK,
    client::{Input, Output},
};
use fleet_proto::v1::{SessionCommand, TerminalSize};
use fleet_ssh::{Event, Session, Size, Stdio};
use tokio::{
    io::{AsyncRead, AsyncWriteExt as _},
    sync::mpsc,
};
use tokio_stream::{StreamExt as _, wrappers::ReceiverStream};
use tokio_util::io::ReaderStream;

use crate::{context::Context, errors::describe, workers::exec};

/// Returns the exit status. Dropping the future ends the command, like a terminal hangup.
/// `is_forward` is set if the channel is a port forward.
pub(super) async fn run(
    context: Arc<Context>,
    request: exec::Request,
    mut command: SessionCommand,
    session: Session,
    is_forward: bool,
) -> Result<u32, String> {
    // A tool is a command that is built into fleetd, such as the SFTP server.
    if !command.tool {
        command.env = session.variables;
        command.terminal = session.terminal.map(|size| TerminalSize {
            rows: size.rows.into(),
            columns: size.columns.into(),
        });
    }
    let Stdio {
        stdin,
        mut stdout,
        mut stderr,
    } = session.stdio;
    let (input, inputs) = mpsc::channel(4);
    let (output, mut outputs) = mpsc::channel(4);
    // The task outlives this future, so that it can still hang up the command when the future is
    // dropped.
    let exit =
        tokio::spawn(async move { exec::run(&context, request, command, inputs, output).await });
    let send_output = async {
        while let Some(output) = outputs.recv().await {
            match output {
                Output::Stdout(data) => stdout.write_all(&data).await?,
                // A port forward has no standard error. Only a port forward gets EOF here, because
                // on other channels EOF would also close standard error.
                Output::Stderr(data) if !is_forward => stderr.write_all(&data).await?,
                Output::StdoutEnd if is_forward => stdout.shutdown().await?,
                _ => {}
            }
        }
        io::Result::Ok(())
    };
    tokio::select! {
        sent = send_output => sent.map_err(|error| error.to_string())?,
        () = send_input(stdin, session.events, input) => {}
    }
    let exit = exit.await.map_err(|error| error.to_string())?;
    exit.map(|exit| exit.code)
        .map_err(|status| describe(&status))
}

/// Never returns, because dropping `sender` would hang up a command that is still reading.
async fn send_input(
    stdin: impl AsyncRead + Unpin,
    events: mpsc::Receiver<Event>,
    sender: mpsc::Sender<Input>,
) {
    let data =
        ReaderStream::with_capacity(stdin, MAX_CHUNK).map_while(|data| data.ok().map(Input::Data));
    let events = ReceiverStream::new(events).map(|event| match event {
        Event::Resize(Size { rows, columns }) => Input::Resize { rows, columns },
        Event::Signal(signal) => Input::Signal(signal),
    });
    let mut inputs = data.chain(tokio_stream::once(Input::Eof)).merge(events);
    while let Some(input) = inputs.next().await {
        if sender.send(input).await.is_err() {
            break;
        }
    }
    std::future::pending().await
}
