//! Calls to workers, through the tunnels that they keep open to this node.

use std::{io, sync::Arc, time::Duration};

use fleet_model::ids::NodeId;
use fleet_proto::internal::{
    TunnelData,
    tunnels_server::{Tunnels, TunnelsServer},
};
use futures::{StreamExt as _, future::ready, stream::BoxStream};
use hyper_util::rt::TokioIo;
use imbl::OrdMap;
use tokio::{io::DuplexStream, sync::watch, time::timeout};
use tonic::{
    Request, Response, Status, Streaming,
    transport::{Channel, Endpoint},
};

use super::{Context, refusal::unavailable, sessions::shown};
use fleet_local::tunnel;

/// How long a call waits for a worker that is reconnecting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The open tunnels. The pointer identifies a tunnel when a node opens a second one.
pub(crate) type Connected = OrdMap<NodeId, Arc<Channel>>;

#[derive(Default)]
pub(crate) struct Workers(watch::Sender<Connected>);

impl Workers {
    /// The channel is valid until the tunnel closes; get a new one for each call.
    pub(crate) async fn channel(&self, node: NodeId) -> Result<Channel, Status> {
        let mut connected = self.connected();
        let wait = connected.wait_for(|tunnels| tunnels.contains_key(&node));
        drop(timeout(CONNECT_TIMEOUT, wait).await);
        let channel = self.0.borrow().get(&node).map(|c| Channel::clone(c));
        channel.ok_or_else(|| {
            unavailable(&format!(
                "node {node} is not connected: it is down, or runs fleet 0.1.0 (see `fleet node list`)"
            ))
        })
    }

    pub(crate) fn connected(&self) -> watch::Receiver<Connected> {
        self.0.subscribe()
    }

    /// Runs until dropped. A newer tunnel of the node replaces this one only while it is open.
    async fn register(&self, node: NodeId, channel: &Arc<Channel>) {
        let mut connected = self.connected();
        loop {
            self.0
                .send_modify(|tunnels| drop(tunnels.insert(node, channel.clone())));
            drop(
                connected
                    .wait_for(|tunnels| !tunnels.contains_key(&node))
                    .await,
            );
        }
    }

    fn remove(&self, node: NodeId, channel: &Arc<Channel>) {
        self.0.send_if_modified(|tunnels| {
            let current = tunnels.get(&node).is_some_and(|c| Arc::ptr_eq(c, channel));
            current && tunnels.remove(&node).is_some()
        });
    }
}

pub(super) struct Service(Arc<Context>);

pub(super) fn service(context: Arc<Context>) -> TunnelsServer<Service> {
    TunnelsServer::new(Service(context))
}

#[tonic::async_trait]
impl Tunnels for Service {
    type OpenStream = BoxStream<'static, Result<TunnelData, Status>>;

    async fn open(
        &self,
        request: Request<Streaming<TunnelData>>,
    ) -> Result<Response<Self::OpenStream>, Status> {
        let (node, context) = (NodeId(shown(&request)?), self.0.clone());
        let (connection, outgoing, mut receiver) = tunnel::new();
        let channel = Arc::new(client(connection).await?);
        tokio::spawn(async move {
            let mut state = context.state.clone();
            tokio::select! {
                _ = receiver.receive(request.into_inner()) => {}
                () = context.workers.register(node, &channel) => {}
                // The guard checks only the start of a stream.
                _ = state.wait_for(|state| !state.may_call(node)) => {}
            }
            context.workers.remove(node, &channel);
        });
        Ok(Response::new(outgoing.map(Ok).boxed()))
    }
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
