//! One lock for each directory in which this node caches the Git history of an app.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{Arc, Weak},
};

use tokio::sync::{Mutex, OwnedMutexGuard};

#[derive(Default)]
pub(crate) struct CacheLocks(Mutex<BTreeMap<PathBuf, Weak<Mutex<()>>>>);

impl CacheLocks {
    pub(crate) async fn lock(&self, path: PathBuf) -> OwnedMutexGuard<()> {
        let mut locks = self.0.lock().await;
        locks.retain(|_, lock| lock.strong_count() > 0);
        let lock = locks.get(&path).and_then(Weak::upgrade).unwrap_or_default();
        locks.insert(path, Arc::downgrade(&lock));
        drop(locks);
        lock.lock_owned().await
    }

    pub(crate) async fn remove(&self, path: PathBuf) -> std::io::Result<()> {
        let _lock = self.lock(path.clone()).await;
        tokio::fs::remove_dir_all(path).await
    }
}
