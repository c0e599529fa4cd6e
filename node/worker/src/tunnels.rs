//! Serves the worker's gRPC services through a tunnel to each control node. Workers have no
//! listening port, so each opens a gRPC stream (the tunnel) that carries an HTTP/2 connection in
//! the opposite direction.

use std::{io, time::Duration};

use fleet_local::{
    config::Node,
    streams::{Connection, ControlStreams},
    tunnel,
};
use fleet_proto::internal::tunnels_client::TunnelsClient;
use tokio::{io::DuplexStream, sync::mpsc, time::sleep};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{
    Status,
    service::Routes,
    transport::{self, Server},
};

/// How often the list of control nodes is read.
const REFRESH: Duration = Duration::from_secs(1);

/// The delay before a tunnel that has ended is opened again.
const RETRY: Duration = Duration::from_millis(500);

type Connections = mpsc::Sender<io::Result<DuplexStream>>;

/// Serves `routes` until the future is dropped.
pub(super) async fn serve(node: &Node, routes: Routes) -> Result<(), transport::Error> {
    let (connections, incoming) = mpsc::channel(1);
    let server = Server::builder()
        .initial_stream_window_size(tunnel::STREAM_WINDOW)
        .initial_connection_window_size(tunnel::CONNECTION_WINDOW)
        .max_concurrent_streams(tunnel::MAX_CALLS)
        .add_routes(routes)
        .serve_with_incoming(ReceiverStream::new(incoming));
    tokio::select! {
        ended = server => ended,
        () = follow_control_nodes(node, connections) => Ok(()),
    }
}

async fn follow_control_nodes(node: &Node, connections: Connections) {
    let mut tunnels = ControlStreams::default();
    loop {
        let run = |control| keep_open(control, connections.clone());
        tunnels.update(&node.trust, node.control_addresses(), run);
        sleep(REFRESH).await;
    }
}

async fn keep_open(mut control: Connection, connections: Connections) {
    loop {
        let result = open(control.channel(), &connections).await;
        control.call_ended("tunnel", result).await;
        sleep(RETRY).await;
    }
}

async fn open(channel: transport::Channel, connections: &Connections) -> Result<(), Status> {
    let (connection, outgoing, mut receiver) = tunnel::new();
    let incoming = TunnelsClient::new(channel).open(outgoing).await?;
    // If the server has ended, the connection is dropped, which closes the tunnel.
    let _ = connections.send(Ok(connection)).await;
    Ok(receiver.receive(incoming.into_inner()).await?)
}
