//! What all nodes wait for in the same way: a quorum read, and their removal. One task does each for all.

use std::{collections::BTreeMap, time::Duration};

use fleet_model::{State, ids::NodeId};
use tokio::sync::{Mutex, Notify, oneshot};
use tokio_util::sync::CancellationToken;

use super::Context;

/// The pause between two reads. In a large cluster, each then serves many nodes.
const PAUSE_PER_NODE: Duration = Duration::from_millis(8);
const MAX_PAUSE: Duration = Duration::from_millis(250);

#[derive(Default)]
pub(crate) struct SharedWaits {
    readers: Mutex<Vec<oneshot::Sender<u64>>>,
    has_readers: Notify,
    members: Mutex<BTreeMap<NodeId, CancellationToken>>,
}

impl Context {
    /// Returns the term in which a quorum has confirmed this leader after the call. The inboxes of the
    /// sessions then have all earlier commits.
    pub(crate) async fn confirmed_term(&self) -> Option<u64> {
        let (reader, result) = oneshot::channel();
        self.waits.readers.lock().await.push(reader);
        self.waits.has_readers.notify_one();
        result.await.ok()
    }

    /// Completes when `node` has been removed from the cluster.
    pub(crate) async fn removal_of(&self, node: NodeId) {
        let removed = self
            .waits
            .members
            .lock()
            .await
            .entry(node)
            .or_default()
            .clone();
        if self.state.borrow().is_authorized_peer(node) {
            removed.cancelled().await;
        }
    }
}

pub(crate) async fn run(context: std::sync::Arc<Context>) {
    tokio::join!(serve_reads(&context), watch_removals(&context));
}

async fn serve_reads(context: &Context) {
    loop {
        context.waits.has_readers.notified().await;
        let readers = std::mem::take(&mut *context.waits.readers.lock().await);
        let term = context.term();
        if context.consensus.confirm_leadership(term).await.is_ok() {
            context.dispatch();
            for reader in readers {
                let _ = reader.send(term);
            }
        }
        let nodes = context.state.borrow().nodes.len() as u32;
        tokio::time::sleep(MAX_PAUSE.min(PAUSE_PER_NODE * nodes)).await;
    }
}

async fn watch_removals(context: &Context) {
    let (mut states, mut nodes) = (context.state.clone(), imbl::OrdMap::new());
    while let Ok(state) = states
        .wait_for(|it| !it.nodes.ptr_eq(&nodes))
        .await
        .map(|it| State::clone(&it))
    {
        let mut members = context.waits.members.lock().await;
        members
            .extract_if(.., |node, _| !state.is_authorized_peer(*node))
            .for_each(|(_, removed)| removed.cancel());
        nodes = state.nodes;
    }
}
