//! Methods whose client streams, over a WebSocket. A browser cannot read a response while it is
//! still sending the request.
//!
//! The ingress upgrades the client's connection, and carries its bytes in the bodies of this
//! request and its response.

use std::io;

use futures::{
    Sink, SinkExt as _, Stream, StreamExt as _, TryStreamExt as _, channel::mpsc, stream::BoxStream,
};
use http::{HeaderMap, Response, header};
use http_body_util::BodyExt as _;
use prost_reflect::{DynamicMessage, MessageDescriptor};
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{
        self, Message,
        handshake::derive_accept_key,
        protocol::{Role, WebSocketConfig},
    },
};
use tokio_util::io::{ReaderStream, StreamReader};
use tonic::{Status, body::Body};

use crate::{call::Call, json, response};

const MAX_MESSAGE_BYTES: usize = 2 << 20;
const BUFFER_BYTES: usize = 16 << 10;

pub(crate) async fn accept(
    call: Call,
    request: &HeaderMap,
    body: Body,
) -> Result<Response<Body>, Status> {
    if !call.method.is_client_streaming() {
        return Err(Status::invalid_argument("this method is called with POST"));
    }
    call.authenticate().await?;
    let accept = derive_accept_key(response::text_of(request, "sec-websocket-key").as_bytes());
    let accept = accept
        .try_into()
        .map_err(|_| Status::internal("the key is not text"))?;
    let (writer, output) = tokio::io::duplex(BUFFER_BYTES);
    let reader = StreamReader::new(body.into_data_stream().map_err(io::Error::other));
    tokio::spawn(async move {
        let limit = Some(MAX_MESSAGE_BYTES);
        let config = WebSocketConfig::default()
            .read_buffer_size(BUFFER_BYTES)
            .max_message_size(limit)
            .max_frame_size(limit);
        let socket = WebSocketStream::from_raw_socket(
            tokio::io::join(reader, writer),
            Role::Server,
            Some(config),
        );
        let (mut outgoing, incoming) = socket.await.split();
        let ((sender, requests), input) = (mpsc::channel(1), call.method.input());
        let result = tokio::select! {
            result = receive(incoming, input, sender) => result,
            result = send(call, requests.boxed(), &mut outgoing) => result,
        };
        if let Err(status) = result {
            let _ = outgoing.send(json::error(&status).into()).await;
        }
        let _ = outgoing.close().await;
    });
    Ok(response::streamed(
        header::SEC_WEBSOCKET_ACCEPT,
        accept,
        ReaderStream::new(output),
    ))
}

/// An empty message ends the requests.
async fn receive(
    mut incoming: impl Stream<Item = tungstenite::Result<Message>> + Unpin,
    input: MessageDescriptor,
    mut requests: mpsc::Sender<DynamicMessage>,
) -> Result<(), Status> {
    while let Some(message) = incoming
        .try_next()
        .await
        .map_err(|error| Status::invalid_argument(error.to_string()))?
    {
        match message {
            Message::Text(text) if text.is_empty() => requests.close_channel(),
            Message::Text(_) | Message::Binary(_) => {
                for request in json::parse(&input, &message.into_data(), 1)? {
                    let _ = requests.send(request).await;
                }
            }
            _ => {}
        }
    }
    Ok(())
}

async fn send(
    call: Call,
    requests: BoxStream<'static, DynamicMessage>,
    outgoing: &mut (impl Sink<Message> + Unpin),
) -> Result<(), Status> {
    let mut responses = call.start(requests).await?;
    while let Some(response) = responses.message().await?
        && outgoing.send(json::line(Ok(response)).into()).await.is_ok()
    {}
    Ok(())
}
