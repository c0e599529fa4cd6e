//! Encrypted backups in an S3-compatible bucket. docs/reference/backups.md has the format.
//!
//! ```text
//! PREFIX/CLUSTER_ID/blobs/KEY_ID-HASH      a blob, named by a keyed hash of its digest
//! PREFIX/CLUSTER_ID/backups/TIME-KEY_ID    the state and the cluster key; written after its blobs
//! PREFIX/CLUSTER_ID/wal/NUMBER/...         base backups and WAL of one database
//! ```
//!
//! Every object is an age file for the [`RecoveryKey`]. [`Repository`] reads and writes them. This
//! crate does not decode the state, and does not decide when to back up.

mod backup;
mod bucket;
mod encryption;
mod error;
mod key;
mod listing;
mod location;
mod repository;
mod retention;
mod transport;

pub use backup::{Backup, Blob, Contents};
pub use bucket::Bucket;
pub use error::Error;
pub use key::RecoveryKey;
pub use listing::Listed;
pub use repository::{
    Repository, StoredBlobs,
    archive::{Archived, Form},
};
