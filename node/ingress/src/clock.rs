//! The time, read once for each step of a connection.
//!
//! A request wants to know it some seven times, and takes two or three steps, each of some microseconds.

use std::cell::Cell;
use std::time::Instant;

thread_local! {
    static HELD: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// When the present step began; outside of any, the time.
pub(super) fn now() -> Instant {
    HELD.get().unwrap_or_else(Instant::now)
}

/// Takes a step for which the time stands still.
pub(super) fn step<T>(step: impl FnOnce() -> T) -> T {
    struct Release;
    impl Drop for Release {
        fn drop(&mut self) {
            HELD.set(None);
        }
    }
    HELD.set(Some(Instant::now()));
    let _release = Release;
    step()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_stands_still_for_a_step() {
        let before = now();
        let (first, last) = step(|| {
            let first = now();
            while Instant::now() == first {}
            (first, now())
        });
        assert!(before <= first && first == last);
        assert!(now() > last);
    }
}
