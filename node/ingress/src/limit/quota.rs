//! A limit on the total number of bytes that the connections of the process may hold at once.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Clone, Debug)]
pub(crate) struct Quota {
    free: Arc<AtomicU64>,
}

/// A part of a quota, returned when it is dropped.
#[derive(Debug)]
pub(crate) struct Share {
    quota: Quota,
    bytes: u64,
}

impl Quota {
    pub(crate) fn new(bytes: u64) -> Self {
        let free = Arc::new(AtomicU64::new(bytes));
        Self { free }
    }

    pub(crate) fn share(&self) -> Share {
        let quota = self.clone();
        Share { quota, bytes: 0 }
    }
}

impl Share {
    /// Grows to at least `bytes`. Returns false, and stays as it is, if the quota has too little
    /// left.
    pub(crate) fn grow_to(&mut self, bytes: u64) -> bool {
        let more = bytes.saturating_sub(self.bytes);
        let take = |free: u64| free.checked_sub(more);
        let free = &self.quota.free;
        let taken = free.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take);
        self.bytes += if taken.is_ok() { more } else { 0 };
        taken.is_ok()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.bytes == 0
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.quota.free.fetch_add(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_never_exceed_the_quota_and_are_returned() {
        let quota = Quota::new(10);
        let (mut one, mut other) = (quota.share(), quota.share());
        assert!(one.grow_to(4) && one.grow_to(7) && one.grow_to(2));
        assert!(!other.grow_to(4) && other.is_empty());
        assert!(other.grow_to(3));
        drop(one);
        assert!(other.grow_to(10) && !other.grow_to(11));
    }
}
