//! Copies a volume to another node in passes, so that its users are stopped only for the last one.
//!
//! A [`Source`] keeps an index of what it has sent: the metadata of each entry and a hash of each
//! block. A pass lists the volume, reads the files whose change time differs from the index, and
//! sends the blocks whose hash differs. A [`Destination`] applies the changes and verifies them: it
//! reads each changed file back, compares its whole tree with the source's listing, and checks that
//! nothing else has changed a file since it was read back.
//!
//! The index is valid only after a pass that both sides have completed. Otherwise the destination
//! reads its files and the source builds a new index from them. So no state has to survive a crash.
//!
//! The copy has what an archive has, and also holes and times in nanoseconds. Listings and the index
//! are sorted temporary files, so memory does not depend on the size of the volume.

mod blocks;
mod destination;
mod editor;
mod index;
mod listing;
pub mod mirror;
mod protocol;
mod source;
mod spool;
#[cfg(test)]
mod tests;

use std::{
    io,
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    time::{Duration, Instant},
};

pub use self::{
    destination::{Destination, Target, confirm},
    source::Source,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pass {
    /// Processes may change the source meanwhile.
    Live,
    /// Fails if the source changes meanwhile. Afterwards the destination equals the source.
    Final,
}

/// Why a pass failed.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    #[error("the copy was interrupted")]
    Interrupted,
    /// The next pass repairs the destination.
    #[error("the verification of the copy failed: {0}")]
    Mismatch(String),
    #[error("the volume changed while its users were stopped")]
    SourceChanged,
    #[error("reading the files that keep changing would pause their users for more than {0:?}")]
    TooBusy(Duration),
    #[error("the destination already has a volume with this id and other files")]
    Published,
    #[error(transparent)]
    Files(#[from] crate::Error),
}

impl From<CopyError> for io::Error {
    fn from(error: CopyError) -> Self {
        Self::other(error)
    }
}

impl From<io::Error> for CopyError {
    /// Unwraps a `CopyError` that was passed through `io::Error`.
    fn from(error: io::Error) -> Self {
        let wrapped = error.downcast();
        wrapped.unwrap_or_else(|error| crate::Error::io("copy the volume", error).into())
    }
}

/// Lets another thread watch and cancel one side of a pass.
#[derive(Debug, Default)]
pub struct Progress {
    /// Increases as long as the pass makes progress.
    pub steps: AtomicU64,
    /// The entries of the volume. Only the source sets this and the following counters.
    pub files: AtomicU64,
    /// The entries that the pass sends or compares.
    pub changed_files: AtomicU64,
    /// The size of those entries.
    pub changed_bytes: AtomicU64,
    /// The part of `changed_bytes` that is done.
    pub done_bytes: AtomicU64,
    /// For how long a round has paused the users, in milliseconds.
    pub paused_ms: AtomicU64,
    is_cancelled: AtomicBool,
    /// When the users were paused, and for how long they may be.
    limit: Option<(Instant, Duration)>,
}

impl Progress {
    /// Makes the pass fail with [`CopyError::Interrupted`] at its next step.
    pub fn cancel(&self) {
        self.is_cancelled.store(true, Relaxed);
    }

    fn step(&self) -> io::Result<()> {
        self.steps.fetch_add(1, Relaxed);
        match self.limit {
            _ if self.is_cancelled.load(Relaxed) => Err(CopyError::Interrupted.into()),
            Some((start, limit)) if start.elapsed() > limit => {
                Err(CopyError::TooBusy(limit).into())
            }
            _ => Ok(()),
        }
    }
}

/// One side of a pass: its streams from and to the other side, and its progress.
pub struct Link<'a> {
    pub input: &'a mut dyn io::Read,
    pub output: &'a mut dyn io::Write,
    pub progress: &'a Progress,
}
