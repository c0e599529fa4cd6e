//! Receives a snapshot into a temporary file and verifies it.

use std::fs::File;
use std::io::Write;
use std::sync::Arc;

use sha2::{Digest, Sha256};

use super::{SnapshotDir, SnapshotError, SnapshotFile};
use crate::types::SnapshotMeta;

/// A file being received. Dropping it unfinished removes it.
pub(crate) struct Incoming {
    dir: SnapshotDir,
    /// `length` is the length that the sender announced, not the bytes received so far.
    snapshot: SnapshotFile,
    hash: Sha256,
    received: u64,
    finished: bool,
}

impl Incoming {
    /// Starts receiving a file of `expected_length` bytes.
    pub(crate) fn start(dir: &SnapshotDir, expected_length: u64) -> Result<Self, SnapshotError> {
        let path = dir.temporary_path("receive");
        let file = File::options()
            .read(true)
            .write(true)
            .create_new(true)
            .open(&path)?;
        Ok(Self {
            dir: dir.clone(),
            snapshot: SnapshotFile {
                file: Arc::new(file),
                path,
                length: expected_length,
            },
            hash: Sha256::new(),
            received: 0,
            finished: false,
        })
    }

    /// Appends bytes. Fails if the file becomes longer than announced.
    pub(crate) fn write(&mut self, bytes: &[u8]) -> Result<(), SnapshotError> {
        self.received += bytes.len() as u64;
        if self.received > self.snapshot.length {
            return Err(SnapshotError::Damaged("longer than announced".to_owned()));
        }
        self.hash.update(bytes);
        Ok(self.snapshot.file.write_all(bytes)?)
    }

    /// Checks the length and the hash, syncs the file, and verifies that it is a snapshot of this
    /// cluster.
    pub(crate) fn finish(
        mut self,
        sha256: &[u8],
    ) -> Result<(SnapshotMeta, SnapshotFile), SnapshotError> {
        if self.received != self.snapshot.length {
            return Err(SnapshotError::Damaged(format!(
                "{} bytes of {} arrived",
                self.received, self.snapshot.length
            )));
        }
        if self.hash.finalize_reset()[..] != *sha256 {
            return Err(SnapshotError::Damaged("the hash does not match".to_owned()));
        }
        self.snapshot.file.sync_all()?;
        let meta = self.dir.verify(&self.snapshot.file)?;
        self.finished = true;
        Ok((meta, self.snapshot.clone()))
    }
}

impl Drop for Incoming {
    fn drop(&mut self) {
        if !self.finished {
            // Best effort: leftovers are removed when the process next starts.
            let _ = std::fs::remove_file(&self.snapshot.path);
        }
    }
}
