//! Runs openraft's storage test suite on both backends of the log store: RocksDB and memory.

use std::sync::Arc;

use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use tempfile::TempDir;
use tokio::sync::watch;

use super::harness::{Journal, panic_on_fatal};
use crate::applier::Applier;
use crate::log_store::{CloseWaiter, LogIo, LogStore, MemoryDisk, Rocks};
use crate::snapshot::SnapshotDir;
use crate::types::TypeConfig;

/// Outlives the stores of one case, and waits until they are closed. RocksDB aborts a process that
/// exits while a database is still closing.
struct Guard {
    _dir: TempDir,
    closed: CloseWaiter,
}

impl Drop for Guard {
    fn drop(&mut self) {
        let closed = &self.closed;
        // Use a separate thread, because blocking a runtime's thread is not allowed.
        std::thread::scope(|scope| {
            scope.spawn(|| futures::executor::block_on(closed.wait()));
        });
    }
}

struct OnRocks;
struct InMemory;

impl StoreBuilder<TypeConfig, LogStore, Applier, Guard> for OnRocks {
    async fn build(&self) -> Result<(Guard, LogStore, Applier), StorageError<TypeConfig>> {
        let dir = tempfile::tempdir().unwrap();
        let io = Arc::new(Rocks::open(&dir.path().join("raft"), true).unwrap());
        Ok(stores(dir, io))
    }
}

impl StoreBuilder<TypeConfig, LogStore, Applier, Guard> for InMemory {
    async fn build(&self) -> Result<(Guard, LogStore, Applier), StorageError<TypeConfig>> {
        Ok(stores(
            tempfile::tempdir().unwrap(),
            Arc::new(MemoryDisk::new()),
        ))
    }
}

fn stores(dir: TempDir, io: Arc<dyn LogIo>) -> (Guard, LogStore, Applier) {
    let (store, summary) = LogStore::open(io, panic_on_fatal()).unwrap();
    assert!(!summary.lost_data());
    let snapshots = SnapshotDir::open(&dir.path().join("snapshots"), "suite", None).unwrap();
    let applier = Applier::new(Journal::default(), snapshots, watch::channel(0).0);
    let closed = store.closed();
    (Guard { _dir: dir, closed }, store, applier)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn openraft_suite_passes_on_rocksdb() {
    Suite::test_all(OnRocks).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn openraft_suite_passes_on_the_memory_disk() {
    Suite::test_all(InMemory).await.unwrap();
}
