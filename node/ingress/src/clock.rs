//! The time, read once for each step of a connection.
//!
//! A request wants to know it some seven times, and takes two or three steps, each of some microseconds.

use std::cell::Cell;
use std::time::{Duration, Instant};

thread_local! {
    static CACHED: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// When the present step began; outside of any, the time.
pub(crate) fn now() -> Instant {
    CACHED.get().unwrap_or_else(Instant::now)
}

/// Takes a step for which the time stands still.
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

/// Milliseconds by the ingress's own clock.
pub(crate) fn now_ms(started: Instant) -> u64 {
    millis(now().duration_since(started))
}

pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Nanoseconds by the same clock.
pub(crate) fn now_ns(started: Instant) -> u64 {
    let elapsed = now().duration_since(started);
    u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_stands_still_for_a_step() {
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
