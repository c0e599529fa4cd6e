//! An idle timeout that several parts of a connection can reset without touching a timer.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::clock::now_ms;

#[derive(Debug)]
pub(crate) struct IdleTimer {
    created: Instant,
    /// Milliseconds from `created` to the last activity.
    last_activity_ms: AtomicU64,
}

impl IdleTimer {
    pub(crate) fn new() -> Self {
        Self {
            created: Instant::now(),
            last_activity_ms: AtomicU64::new(0),
        }
    }

    pub(crate) fn reset(&self) {
        self.last_activity_ms
            .store(now_ms(self.created), Ordering::Relaxed);
    }

    pub(crate) fn last_activity(&self) -> Instant {
        self.created + Duration::from_millis(self.last_activity_ms.load(Ordering::Relaxed))
    }

    /// Waits until there has been no activity for `timeout`.
    pub(crate) async fn elapsed(&self, timeout: Duration) {
        loop {
            let last_activity = self.last_activity();
            tokio::time::sleep_until((last_activity + timeout).into()).await;
            if self.last_activity() == last_activity {
                return;
            }
        }
    }
}
