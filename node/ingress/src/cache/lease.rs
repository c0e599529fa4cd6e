//! The time until which the leader would wait for this ingress to confirm a purge.

use std::sync::atomic::{AtomicU64, Ordering};

use fleet_local::clock::BootTime;

/// Counted from the sending of a request. The leader waits for a silent ingress until 15 s after it
/// has received the last one.
const DURATION_MS: u64 = 10_000;
pub(crate) const RENEWAL_MS: u64 = 1_500;

#[derive(Debug, Default)]
pub(crate) struct Lease(AtomicU64);

impl Lease {
    pub(crate) fn grant(&self, requested_at: BootTime) {
        self.0
            .store(requested_at.0 + DURATION_MS, Ordering::Release);
    }

    pub(crate) fn holds(&self, now: BootTime) -> bool {
        now.0 < self.0.load(Ordering::Acquire)
    }
}
