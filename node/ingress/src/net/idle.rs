//! An idle timeout that several parts of a connection can reset without touching a timer.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::clock::now_ms;

#[derive(Debug)]
pub(crate) struct Idle {
    created: Instant,
    /// Milliseconds from `created` to the last activity.
    active_ms: AtomicU64,
}

impl Idle {
    pub(crate) fn new() -> Self {
        Self {
            created: Instant::now(),
            active_ms: AtomicU64::new(0),
        }
    }

    pub(crate) fn reset(&self) {
        self.active_ms
            .store(now_ms(self.created), Ordering::Relaxed);
    }

    /// Returns the time of the last activity.
    pub(crate) fn since(&self) -> Instant {
        self.created + Duration::from_millis(self.active_ms.load(Ordering::Relaxed))
    }

    /// Waits until there has been no activity for `timeout`.
    pub(crate) async fn elapsed(&self, timeout: Duration) {
        loop {
            let since = self.since();
            tokio::time::sleep_until((since + timeout).into()).await;
            if self.since() == since {
                return;
            }
        }
    }
}
