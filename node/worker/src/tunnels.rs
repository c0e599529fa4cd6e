//! Serves the worker's gRPC services through a tunnel to each control node.

use std::{collections::BTreeMap, io, time::Duration};

use fleet_proto::internal::tunnels_client::TunnelsClient;
use fleet_trust::ExpectedPeer;
use tokio::{io::DuplexStream, sync::mpsc, time::sleep};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::task::AbortOnDropHandle;
use tonic::{
    Code, Status,
    service::Routes,
    transport::{self, Server},
};

use fleet_local::{
    config::{Endpoint, Node},
    trust::Trust,
    tunnel,
};

/// For a connection, and for the response to a ping.
const TIMEOUT: Duration = Duration::from_secs(5);

/// How often the list of control nodes is read.
const REFRESH: Duration = Duration::from_secs(1);

const RETRY: Duration = Duration::from_millis(500);

type Connections = mpsc::Sender<io::Result<DuplexStream>>;

/// Runs until dropped.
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
    let mut tunnels = BTreeMap::new();
    loop {
        let targets = node.control_addresses();
        tunnels.retain(|target, _| targets.contains(target));
        for target in targets {
            tunnels.entry(target.clone()).or_insert_with(|| {
                let task = keep_open(node.trust.clone(), target, connections.clone());
                AbortOnDropHandle::new(tokio::spawn(task))
            });
        }
        sleep(REFRESH).await;
    }
}

async fn keep_open(trust: Trust, target: Endpoint, connections: Connections) {
    let Ok(endpoint) = transport::Endpoint::from_shared(target.uri()) else {
        return;
    };
    let endpoint = endpoint
        .connect_timeout(TIMEOUT)
        .http2_keep_alive_interval(TIMEOUT)
        .keep_alive_timeout(TIMEOUT);
    let mut channel = trust.connect_lazy(&endpoint, ExpectedPeer::Control);
    loop {
        // Version 0.1.0 lacks the service. After any other error, a new connection presents the
        // certificate that may have been renewed since.
        if let Err(status) = open(channel.clone(), &connections).await
            && status.code() != Code::Unimplemented
        {
            tracing::debug!(%target, %status, "the tunnel is closed");
            channel = trust.connect_lazy(&endpoint, ExpectedPeer::Control);
        }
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
