//! Receives a snapshot into a temporary file and verifies it.

use std::io::Write;
use std::sync::Arc;

use sha2::{Digest, Sha256};
use tempfile::NamedTempFile;

use super::{SnapshotDir, SnapshotError, SnapshotFile};
use crate::types::SnapshotMeta;

/// A file being received. Dropping it unfinished removes it.
pub(crate) struct Incoming {
    dir: SnapshotDir,
    file: NamedTempFile,
    /// The length that the sender announced.
    length: u64,
    hash: Sha256,
    received: u64,
}

impl Incoming {
    /// Starts receiving a file of `length` bytes.
    pub(crate) fn start(dir: &SnapshotDir, length: u64) -> Result<Self, SnapshotError> {
        Ok(Self {
            dir: dir.clone(),
            file: dir.temporary_file("receive-")?,
            length,
            hash: Sha256::new(),
            received: 0,
        })
    }

    /// Appends bytes. Fails if the file becomes longer than announced.
    pub(crate) fn write(&mut self, bytes: &[u8]) -> Result<(), SnapshotError> {
        self.received += bytes.len() as u64;
        if self.received > self.length {
            return Err(SnapshotError::Damaged("longer than announced".to_owned()));
        }
        self.hash.update(bytes);
        Ok(self.file.write_all(bytes)?)
    }

    /// Checks the length and the hash, syncs the file, and verifies that it is a snapshot of this
    /// cluster.
    pub(crate) fn finish(
        self,
        sha256: &[u8],
    ) -> Result<(SnapshotMeta, SnapshotFile), SnapshotError> {
        if self.received != self.length {
            return Err(SnapshotError::Damaged(format!(
                "{} bytes of {} arrived",
                self.received, self.length
            )));
        }
        if self.hash.finalize()[..] != *sha256 {
            return Err(SnapshotError::Damaged("the hash does not match".to_owned()));
        }
        self.file.as_file().sync_all()?;
        let meta = self.dir.verify(self.file.as_file())?;
        let (file, path) = self.file.keep().map_err(|failed| failed.error)?;
        let (file, length) = (Arc::new(file), self.length);
        Ok((meta, SnapshotFile { file, path, length }))
    }
}
