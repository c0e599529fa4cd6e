//! `fleet proxy`: forwards local ports. Each TCP connection gets its own exec session, as used by
//! `fleet exec`, in which a helper in the frontend connects to the destination.

use std::io;
use std::net::SocketAddr;

use bytes::Bytes;
use fleet_exec::MAX_CHUNK;
use fleet_exec::client::{Client, Input, Output, Streams};
use fleet_exec::tools::Tool;
use fleet_proto::v1::SessionOpen;
use fleet_proto::v1::exec_client::ExecClient;
use fleet_proto::v1::session_open::Mode;
use futures::stream::{FuturesUnordered, SelectAll, StreamExt as _};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::TcpListenerStream;

use super::pipe::{QUEUE_LENGTH, StderrTail};
use super::{CLOSE_TIMEOUT, OPEN_TIMEOUT, signals, transport};
use crate::args::{Forward, ProxyArgs};
use crate::connection::ExecTransport;
use crate::failure::{Failure, Result};
use crate::session::Session;

/// The maximum number of forwarded connections. Further ones wait in the listen queue.
const MAX_CONNECTIONS: usize = 64;

pub(crate) async fn run(session: &mut Session, options: ProxyArgs) -> Result {
    let transport = transport(session, options.service.as_deref().unwrap_or_default()).await?;
    let mut listeners = SelectAll::new();
    let (mut rows, mut text) = (Vec::new(), String::new());
    for forward in &options.forwards {
        let open = SessionOpen {
            mode: Some(start(forward)),
            ..SessionOpen::default()
        };
        let request = transport.first_message(open);
        let frontend = session.read(ExecClient::resolve, request).await?.name;
        let (listener, local) = listen((options.address, forward.local_port).into()).await?;
        text += &format!("Forwarding {local} to {forward} through {frontend}\n");
        rows.push(serde_json::json!({
            "local": local, "host": forward.host, "port": forward.port, "frontend": frontend,
        }));
        listeners.push(TcpListenerStream::new(listener).map(move |socket| (socket, forward)));
    }
    let mut signals = signals::catch(&signals::INTERRUPTS)?;
    session
        .console
        .print(&serde_json::json!({ "forwards": rows }), |_| text)?;

    let (stop, stop_signal) = watch::channel(());
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            Some((socket, forward)) = listeners.next(), if connections.len() < MAX_CONNECTIONS => {
                let socket = socket.map_err(|error| Failure::failed(format!("cannot accept: {error}")))?;
                connections.push(serve(socket, forward, transport.clone(), stop_signal.clone()));
            }
            Some(result) = connections.next() => {
                if let Err(failure) = result {
                    session.console.warn(failure);
                }
            }
            _ = signals.next() => break,
        }
    }
    drop(stop);
    drop(tokio::time::timeout(CLOSE_TIMEOUT, connections.count()).await);
    Ok(())
}

/// Returns the mode of an exec session that connects to the destination of `forward`.
fn start(forward: &Forward) -> Mode {
    let (host, port) = (forward.host.clone(), forward.port);
    Mode::Start(Tool::Connect { host, port }.into())
}

async fn listen(address: SocketAddr) -> Result<(TcpListener, SocketAddr)> {
    let failed = |error| {
        Failure::failed(format!("cannot listen on {address}: {error}"))
            .hint("choose another local port; --help shows how")
    };
    let listener = TcpListener::bind(address).await.map_err(failed)?;
    let address = listener.local_addr().map_err(failed)?;
    Ok((listener, address))
}

async fn serve(
    mut socket: TcpStream,
    forward: &Forward,
    transport: ExecTransport,
    mut stop_signal: watch::Receiver<()>,
) -> Result {
    drop(socket.set_nodelay(true));
    let mut client = Client::open(transport, start(forward), OPEN_TIMEOUT).await?;
    let (to_input, input) = mpsc::channel(QUEUE_LENGTH);
    let (output, from_output) = mpsc::channel(QUEUE_LENGTH);
    let (reader, writer) = socket.split();
    let session = async {
        tokio::join!(
            client.run(Streams::new(input, output)),
            download(from_output, writer)
        )
    };
    // Errors of the local socket are not reported: they mean that the local program has
    // disconnected.
    let result = tokio::select! {
        results = session => match results {
            (Ok(exit), Ok(messages)) if exit.code != 0 => Err(Failure::failed(messages.reason(exit.code))),
            (Err(error), Ok(_)) => Err(error.into()),
            _ => Ok(()),
        },
        Err(_) = upload(reader, &to_input) => Ok(()),
        _ = stop_signal.changed() => Ok(()),
    };
    drop(socket);
    client.close(CLOSE_TIMEOUT).await;
    result
}

async fn upload(mut socket: ReadHalf<'_>, session: &mpsc::Sender<Input>) -> io::Result<()> {
    let mut buffer = vec![0; MAX_CHUNK];
    while let length @ 1.. = socket.read(&mut buffer).await? {
        drop(
            session
                .send(Input::Data(Bytes::copy_from_slice(&buffer[..length])))
                .await,
        );
    }
    drop(session.send(Input::Eof).await);
    Ok(())
}

async fn download(
    mut session: mpsc::Receiver<Output>,
    mut socket: WriteHalf<'_>,
) -> io::Result<StderrTail> {
    let mut messages = StderrTail::default();
    while let Some(output) = session.recv().await {
        match output {
            Output::Stdout(data) => socket.write_all(&data).await?,
            Output::StdoutEnd => socket.shutdown().await?,
            Output::Stderr(data) => messages.push(&data),
        }
    }
    Ok(messages)
}
