//! A snapshot that does not fit on the disk.

use std::io::{ErrorKind, Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use openraft::RaftSnapshotBuilder;
use openraft::storage::RaftStateMachine;
use tokio::sync::watch;

use crate::applier::Applier;
use crate::snapshot::SnapshotDir;
use crate::types::SnapshotMeta;
use crate::{ApplyError, Committed, RestoreError, SnapshotView, StateMachine};

/// A state that can be written unless the disk is full.
struct FullDiskState {
    full: Arc<AtomicBool>,
}

impl StateMachine for FullDiskState {
    fn apply(&mut self, entries: &[Committed<'_>]) -> Result<Vec<Bytes>, ApplyError> {
        Ok(vec![Bytes::new(); entries.len()])
    }

    fn view(&self) -> Box<dyn SnapshotView> {
        let full = self.full.clone();
        Box::new(Self { full })
    }

    fn restore(&mut self, _: &mut dyn Read) -> Result<(), RestoreError> {
        Ok(())
    }
}

impl SnapshotView for FullDiskState {
    fn write(&self, out: &mut dyn Write) -> std::io::Result<()> {
        out.write_all(b"some of it")?;
        if self.full.load(Ordering::Relaxed) {
            return Err(ErrorKind::StorageFull.into());
        }
        Ok(())
    }
}

async fn build(applier: &mut Applier) -> std::io::Result<SnapshotMeta> {
    let mut builder = applier.try_create_snapshot_builder(true).await.unwrap();
    let built = builder.build_snapshot().await;
    built.map(|snapshot| snapshot.meta)
}

#[tokio::test]
async fn a_failed_snapshot_keeps_the_previous_one() {
    let dir = tempfile::tempdir().unwrap();
    let snapshots = SnapshotDir::open(dir.path(), "test-cluster", None).unwrap();
    let full = Arc::new(AtomicBool::new(false));
    let machine = FullDiskState { full: full.clone() };
    let mut applier = Applier::new(machine, snapshots, watch::channel(0).0);
    let before = build(&mut applier).await.unwrap();
    full.store(true, Ordering::Relaxed);
    assert_eq!(build(&mut applier).await.unwrap(), before);
    let files = std::fs::read_dir(dir.path()).unwrap();
    assert_eq!(files.count(), 1, "the temporary file was not removed");
}
