//! Connection counters. All threads share them: each counted event already costs system calls, so
//! contention on a counter does not matter.

use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Debug, Default)]
pub(crate) struct ConnectionStats {
    pub(crate) accepted: Counter,
    /// Closed because of a missing PROXY header or a per-address limit.
    pub(crate) refused: Counter,
    /// Closed because of invalid or ambiguous HTTP.
    pub(crate) malformed: Counter,
    /// Calls to `accept` that failed because descriptors or memory had run out.
    pub(crate) accept_errors: Counter,
    /// Request bodies that should have been read completely before forwarding, but were streamed
    /// for lack of buffer space.
    pub(crate) unbuffered: Counter,
    pub(crate) full_handshakes: Counter,
    pub(crate) resumed_handshakes: Counter,
    pub(crate) failed_handshakes: Counter,
}

#[derive(Debug, Default)]
pub(crate) struct Counter(AtomicU64);

impl Counter {
    pub(crate) fn increment(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn add(&self, count: usize) {
        self.0.fetch_add(count as u64, Ordering::Relaxed);
    }

    pub(super) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}
