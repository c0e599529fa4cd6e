//! The interface of the replicated state machine.

use bytes::Bytes;
use sha2::{Digest as _, Sha256};

/// A committed proposal, as it is passed to the state machine.
#[derive(Debug, Clone, Copy)]
pub struct Committed<'a> {
    /// The log index. It strictly increases, with gaps for the entries that Raft writes itself.
    pub index: u64,
    /// Term of the leader that wrote it.
    pub term: u64,
    /// Wall clock of the leader that accepted it, in milliseconds since 1970-01-01T00:00:00Z. It
    /// may run backwards from one entry to the next when the leader changes.
    pub time_ms: u64,
    /// The bytes given to `propose`.
    pub payload: &'a [u8],
}

/// The replicated state. It is kept in memory, and the log and the snapshots make it durable.
pub trait StateMachine: Send + Sync + 'static {
    /// Applies `entries` in order and returns one response for each, in the same order.
    ///
    /// Must be deterministic (no clock, no randomness, no iteration over a hash map). A panic or a
    /// wrong number of responses stops this node permanently. Readers may see the new state as soon
    /// as this returns.
    ///
    /// # Errors
    /// If this version cannot apply an entry. The node stops, because skipping it would diverge.
    fn apply(&mut self, entries: &[Committed<'_>]) -> Result<Vec<Bytes>, ApplyError>;

    /// Returns a view of the current state. It is called between applies and must be cheap. The
    /// view is written later, while entries continue to be applied.
    fn view(&self) -> Box<dyn SnapshotView>;

    /// Replaces the whole state with the one that a [`SnapshotView`] wrote to `body`.
    ///
    /// # Errors
    /// If `body` cannot be read or decoded. The state must then be unchanged, so decode everything
    /// before replacing it.
    fn restore(&mut self, body: &mut dyn std::io::Read) -> Result<(), RestoreError>;
}

/// An immutable state that can be serialised.
pub trait SnapshotView: Send + Sync {
    /// Writes everything that `restore` needs. This crate frames, checksums and compresses the
    /// bytes.
    fn write(&self, out: &mut dyn std::io::Write) -> std::io::Result<()>;

    /// Returns the hash that replicas compare. It must be equal for equal states.
    fn hash(&self) -> std::io::Result<[u8; 32]> {
        let mut hasher = Sha256::new();
        self.write(&mut hasher)?;
        Ok(hasher.finalize().into())
    }
}

/// A committed entry that this version cannot decode.
#[derive(Debug, thiserror::Error)]
#[error("cannot decode log entry {index}: {reason}")]
pub struct ApplyError {
    pub index: u64,
    pub reason: String,
}

/// The state cannot be restored from a snapshot.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error("cannot read the snapshot")]
    Read(#[from] std::io::Error),
    /// The file is intact, but this version cannot decode the state.
    #[error("cannot decode the snapshot: {0}")]
    Invalid(String),
}
