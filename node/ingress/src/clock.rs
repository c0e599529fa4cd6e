//! The current time, cached for each poll of a connection.
//!
//! A request needs the time about seven times, but is polled only two or three times. A poll takes
//! a few microseconds, so reading the clock once per poll is precise enough.

use std::cell::Cell;
use std::time::{Duration, Instant};

thread_local! {
    static CACHED: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Returns the time at which the current poll began, or the actual time outside of a poll.
pub(crate) fn now() -> Instant {
    CACHED.get().unwrap_or_else(Instant::now)
}

/// Runs `poll` while [`now`] returns a fixed time.
pub(crate) fn with_cached_time<T>(poll: impl FnOnce() -> T) -> T {
    struct Reset;
    impl Drop for Reset {
        fn drop(&mut self) {
            CACHED.set(None);
        }
    }
    CACHED.set(Some(Instant::now()));
    let _reset = Reset;
    poll()
}

/// Returns the milliseconds since `started`.
pub(crate) fn now_ms(started: Instant) -> u64 {
    millis(now().duration_since(started))
}

pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Returns the nanoseconds since `started`.
pub(crate) fn now_ns(started: Instant) -> u64 {
    let elapsed = now().duration_since(started);
    u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_is_fixed_during_a_poll() {
        let before = now();
        let (first, last) = with_cached_time(|| {
            let first = now();
            while Instant::now() == first {}
            (first, now())
        });
        assert!(before <= first && first == last);
        assert!(now() > last);
    }
}
