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

/// Holds or awaits a lock. The last guard of a digest removes its lock from the map.
pub(super) struct DigestGuard {
    locks: DigestLocks,
    digest: Digest,
    mutex: Arc<tokio::sync::Mutex<()>>,
    lock_guard: Option<OwnedMutexGuard<()>>,
}

impl DigestLocks {
    pub(super) async fn lock(&self, digest: &Digest) -> DigestGuard {
        let mutex = Arc::clone(self.map().entry(digest.clone()).or_default());
        let mut guard = DigestGuard {
            locks: self.clone(),
            digest: digest.clone(),
            mutex,
            lock_guard: None,
        };
        guard.lock_guard = Some(Arc::clone(&guard.mutex).lock_owned().await);
        guard
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.map().is_empty()
    }

    fn map(&self) -> MutexGuard<'_, LockMap> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for DigestGuard {
    fn drop(&mut self) {
        self.lock_guard = None;
        let mut map = self.locks.map();
        // Only the map and this guard refer to the lock, so no other task waits.
        if Arc::strong_count(&self.mutex) == 2 {
            map.remove(&self.digest);
        }
    }
}
