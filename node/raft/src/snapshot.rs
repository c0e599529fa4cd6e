//! Durable snapshot files.
//!
//! A snapshot is the state up to one entry, in one checksummed file ([`crate::framed`]). openraft
//! purges the log below a snapshot as soon as it learns of it. So a file gets its final name only
//! after it was synced, and the directory is synced before the snapshot is reported to openraft
//! ([`SnapshotDir`]). A snapshot is sent to other nodes unchanged, and they verify it before using
//! it.

mod incoming;
mod store;

use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;

use fleet_proto::internal::RaftSnapshotHeader;

use crate::framed::{self, Header};

pub(crate) use incoming::Incoming;
pub(crate) use store::SnapshotDir;

/// An open snapshot file. It stays readable after a newer snapshot replaces it.
#[derive(Debug, Clone)]
pub(crate) struct SnapshotFile {
    pub(super) file: Arc<File>,
    pub(super) path: PathBuf,
    /// Length in bytes.
    pub(crate) length: u64,
}

/// A snapshot file cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SnapshotError {
    #[error("cannot read or write the snapshot")]
    Io(#[from] std::io::Error),
    /// The file is truncated, damaged, or has another kind or version.
    #[error(transparent)]
    Frame(framed::Error),
    /// The content is inconsistent.
    #[error("damaged snapshot: {0}")]
    Damaged(String),
    /// It belongs to another cluster.
    #[error("snapshot of cluster {found}, expected {expected}")]
    Foreign { found: String, expected: String },
}

impl Header for RaftSnapshotHeader {
    const KIND: &'static str = "snapshot";
    const MAGIC: &'static [u8; 8] = b"FLEETSNP";
    const VERSION: u32 = 1;
}

impl From<framed::Error> for SnapshotError {
    fn from(error: framed::Error) -> Self {
        match error {
            framed::Error::Io(error) => Self::Io(error),
            other => Self::Frame(other),
        }
    }
}

impl From<SnapshotError> for std::io::Error {
    fn from(error: SnapshotError) -> Self {
        match error {
            SnapshotError::Io(error) => error,
            other => std::io::Error::new(std::io::ErrorKind::InvalidData, other),
        }
    }
}
