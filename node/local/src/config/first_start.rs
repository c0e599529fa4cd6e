//! The marker that allows the control process to start with an empty disk.
//!
//! `fleet node init` and `join` write the marker before the identity. The control process removes
//! the marker once its storage exists. A member with empty storage and no marker has therefore lost
//! its data. Such a node must join again with a new id, because it may have voted.

use std::io;

use serde::{Deserialize, Serialize};

use super::{Paths, write_atomic};
use crate::disk::sync_directory_of;

/// What the control process must do on its first start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
pub enum FirstStart {
    /// Create the cluster, as its only voter.
    Bootstrap,
    /// Start empty and wait until the leader adds this node.
    Join,
    /// Continue as the only voter, with a log that starts from a recovered state.
    #[serde(rename = "anew")]
    Recovery {
        /// The number of the Raft log that this marker applies to; each recovery creates a new log.
        /// An interrupted recovery can leave a marker for a log that was never created.
        #[serde(rename = "generation")]
        log_epoch: u64,
        /// The state is from a backup in a bucket.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        from_bucket: bool,
        /// The archives of databases continue that backup.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        with_archives: bool,
    },
}

impl FirstStart {
    /// Returns the marker if the control process has not finished its first start.
    pub fn pending(paths: &Paths) -> io::Result<Option<Self>> {
        match std::fs::read_to_string(paths.first_start()) {
            Ok(text) => toml::from_str(&text).map(Some).map_err(io::Error::other),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Writes the marker. Call it before the identity is written.
    pub fn write(self, paths: &Paths) -> io::Result<()> {
        let text = toml::to_string(&self).map_err(io::Error::other)?;
        write_atomic(&paths.first_start(), text.as_bytes(), 0o600)
    }

    /// Removes the marker durably. Call it once the Raft storage is durable.
    pub fn finish(paths: &Paths) -> io::Result<()> {
        let path = paths.first_start();
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => sync_directory_of(&path),
        }
    }
}
