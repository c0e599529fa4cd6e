//! What the connections of one process to the control nodes have in common.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, PoisonError, Weak,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use tonic::transport::{Channel, Uri};

#[derive(Default)]
pub struct Connections {
    shared: Mutex<BTreeMap<String, Weak<Channel>>>,
    /// The number of nodes; 0 while it is unknown.
    cluster_size: AtomicU32,
}

impl Connections {
    pub fn set_cluster_size(&self, nodes: u32) {
        self.cluster_size.store(nodes, Ordering::Relaxed);
    }

    /// Returns `per_node` times the number of nodes.
    pub(crate) fn scaled(&self, per_node: Duration) -> Duration {
        per_node * self.cluster_size.load(Ordering::Relaxed)
    }

    /// Returns a random delay, with which a control node gets about one new connection in each `interval`
    /// when all nodes reconnect. Handshakes that arrive together would time out together.
    #[must_use]
    pub fn spread(&self, interval: Duration) -> Duration {
        self.scaled(interval).mul_f64(rand::random())
    }

    /// Returns the channel that other tasks use for `uri`, unless that is the one that has `failed`.
    pub(crate) fn share(
        &self,
        uri: &Uri,
        failed: Option<&Arc<Channel>>,
        connect: impl FnOnce() -> Channel,
    ) -> Arc<Channel> {
        let mut all = self.shared.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, it| it.strong_count() > 0);
        let entry = all.entry(uri.to_string()).or_default();
        let usable = entry
            .upgrade()
            .filter(|it| failed.is_none_or(|failed| !Arc::ptr_eq(it, failed)));
        let channel = usable.unwrap_or_else(|| Arc::new(connect()));
        *entry = Arc::downgrade(&channel);
        channel
    }
}
