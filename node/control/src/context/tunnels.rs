//! The tunnels that workers keep open to this node. A worker has no listening port, so it opens a
//! stream that carries gRPC calls to it.

use std::{sync::Arc, time::Duration};

use fleet_model::ids::NodeId;
use imbl::OrdMap;
use tokio::{sync::watch, time::timeout};
use tonic::{Status, transport::Channel};

use crate::errors::unavailable;

/// How long a call waits for a worker that is reconnecting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The open tunnels. The `Arc` pointer tells two tunnels of the same node apart.
pub(crate) type Connected = OrdMap<NodeId, Arc<Channel>>;

#[derive(Default)]
pub(crate) struct Workers {
    tunnels: watch::Sender<Connected>,
    /// Changes only when a tunnel closes, so that a new one does not wake all others.
    removed: watch::Sender<()>,
}

impl Workers {
    /// The channel is valid until the tunnel closes; get a new one for each call.
    pub(crate) async fn channel(&self, node: NodeId) -> Result<Channel, Status> {
        let mut connected = self.connected();
        let wait = connected.wait_for(|tunnels| tunnels.contains_key(&node));
        drop(timeout(CONNECT_TIMEOUT, wait).await);
        let channel = self.tunnels.borrow().get(&node).map(|c| Channel::clone(c));
        channel.ok_or_else(|| {
            unavailable(&format!(
                "node {node} is not connected (see `fleet node list`)"
            ))
        })
    }

    pub(crate) fn connected(&self) -> watch::Receiver<Connected> {
        self.tunnels.subscribe()
    }

    /// Keeps `channel` registered for `node` until the future is dropped. A newer tunnel of the
    /// node takes its place, and this one is registered again when the newer one closes.
    pub(crate) async fn register(&self, node: NodeId, channel: &Arc<Channel>) {
        let mut removed = self.removed.subscribe();
        loop {
            self.tunnels
                .send_modify(|tunnels| drop(tunnels.insert(node, channel.clone())));
            drop(
                removed
                    .wait_for(|()| !self.tunnels.borrow().contains_key(&node))
                    .await,
            );
        }
    }

    /// Unregisters `channel`, unless another tunnel of the node has taken its place.
    pub(crate) fn remove(&self, node: NodeId, channel: &Arc<Channel>) {
        self.tunnels.send_if_modified(|tunnels| {
            let current = tunnels.get(&node).is_some_and(|c| Arc::ptr_eq(c, channel));
            current && tunnels.remove(&node).is_some()
        });
        self.removed.send_replace(());
    }
}
