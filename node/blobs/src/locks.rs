//! One lock per digest, so that concurrent requests for the same file fetch it once.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use tokio::sync::OwnedMutexGuard;

use super::digest::Digest;

/// The locks that are held or awaited. Clones share them.
#[derive(Clone, Default)]
pub(super) struct DigestLocks(Arc<Mutex<LockMap>>);

type LockMap = BTreeMap<Digest, Arc<tokio::sync::Mutex<()>>>;

impl DigestLocks {
    pub(super) async fn lock(&self, digest: &Digest) -> OwnedMutexGuard<()> {
        let mutex = Arc::clone(self.in_use().entry(digest.clone()).or_default());
        mutex.lock_owned().await
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.in_use().is_empty()
    }

    /// Forgets the locks to which only the map refers, and returns the others.
    fn in_use(&self) -> MutexGuard<'_, LockMap> {
        let mut map = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        map.retain(|_, mutex| Arc::strong_count(mutex) > 1);
        map
    }
}
