//! Recent states, kept so that replicas can be compared at the same index.
//!
//! In an idle cluster, all replicas are at the latest index. Under load they apply different
//! batches, so each replica also ends a batch at every multiple of [`INTERVAL`] and keeps that
//! state.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use bytes::Bytes;

use super::machine::SnapshotView;

/// The number of entries between the states that every replica keeps. It is also the largest batch,
/// which bounds how long readers wait for a new state.
const INTERVAL: u64 = 512;
const MAX_CHECKPOINTS: usize = 4;

/// Whether every replica keeps its state at `index`.
pub(super) fn is_checkpoint_index(index: u64) -> bool {
    index.is_multiple_of(INTERVAL)
}

/// The state after one entry.
pub(super) struct Checkpoint {
    pub(super) index: u64,
    view: Box<dyn SnapshotView>,
    hash: OnceLock<Option<Bytes>>,
}

impl Checkpoint {
    /// The hash of the state, computed on first use.
    pub(super) async fn hash(self: Arc<Self>) -> Option<Bytes> {
        let task = tokio::task::spawn_blocking(move || {
            let compute = || Some(Bytes::copy_from_slice(&self.view.hash().ok()?));
            self.hash.get_or_init(compute).clone()
        });
        task.await.ok()?
    }
}

/// The latest state and earlier ones at multiples of [`INTERVAL`], newest first. Clones of this
/// value share one list.
#[derive(Clone, Default)]
pub(super) struct Checkpoints(Arc<Mutex<VecDeque<Arc<Checkpoint>>>>);

impl Checkpoints {
    pub(super) fn record(&self, index: u64, view: Box<dyn SnapshotView>) {
        let mut checkpoints = self.lock();
        checkpoints.retain(|checkpoint| is_checkpoint_index(checkpoint.index));
        let hash = OnceLock::new();
        checkpoints.push_front(Arc::new(Checkpoint { index, view, hash }));
        checkpoints.truncate(MAX_CHECKPOINTS);
    }

    /// Returns the newest checkpoint whose index satisfies `accept`.
    pub(super) fn find(&self, accept: impl Fn(u64) -> bool) -> Option<Arc<Checkpoint>> {
        self.lock()
            .iter()
            .find(|checkpoint| accept(checkpoint.index))
            .cloned()
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<Arc<Checkpoint>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
