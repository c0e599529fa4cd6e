//! `fleet.internal.Tunnels`: accepts the tunnels of workers.

use std::{io, sync::Arc};

use fleet_local::tunnel;
use fleet_model::ids::NodeId;
use fleet_proto::internal::TunnelData;
use futures::{Stream, StreamExt as _, future::ready};
use hyper_util::rt::TokioIo;
use tokio::io::DuplexStream;
use tonic::{
    Request, Status, Streaming,
    transport::{Channel, Endpoint},
};

use crate::{auth::access_control::calling_node, context::Context, errors::unavailable};

pub(crate) async fn open(
    context: Arc<Context>,
    request: Request<Streaming<TunnelData>>,
) -> Result<impl Stream<Item = Result<TunnelData, Status>>, Status> {
    let node = NodeId(calling_node(&request)?.name.node);
    let (connection, outgoing, mut receiver) = tunnel::new();
    let channel = Arc::new(client(connection).await?);
    tokio::spawn(async move {
        tokio::select! {
            _ = receiver.receive(request.into_inner()) => {}
            () = context.workers.register(node, &channel) => {}
            // Close the tunnel of a removed node. Access control checks only a stream's start.
            () = context.removal_of(node) => {}
        }
        context.workers.remove(node, &channel);
    });
    Ok(outgoing.map(Ok))
}

async fn client(connection: DuplexStream) -> Result<Channel, Status> {
    let mut connection = Some(TokioIo::new(connection));
    let connector = tower::service_fn(move |_| {
        ready(
            connection
                .take()
                .ok_or_else(|| io::Error::other("the tunnel is closed")),
        )
    });
    // The URI is never resolved.
    Endpoint::from_static("http://worker")
        .initial_stream_window_size(tunnel::STREAM_WINDOW)
        .initial_connection_window_size(tunnel::CONNECTION_WINDOW)
        .connect_with_connector(connector)
        .await
        .map_err(|error| unavailable(&format!("cannot open the tunnel: {error}")))
}
