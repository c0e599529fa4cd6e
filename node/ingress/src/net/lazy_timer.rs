//! A timer that is rarely reset.
//!
//! Every request has a timeout, and nearly every request finishes long before it. Setting and
//! cancelling a runtime timer each take a lock. So when the deadline moves to a later time, the
//! timer is left running, and is only reset to the current deadline when it fires.

use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::time::{Instant, Sleep};

/// A timer that successive requests reuse.
#[derive(Debug, Default)]
pub(crate) struct LazyTimer(Option<Pin<Box<Sleep>>>);

impl LazyTimer {
    /// Returns `Ready` once `deadline` has passed.
    pub(crate) fn poll(&mut self, deadline: Instant, cx: &mut Context<'_>) -> Poll<()> {
        let sleep = self
            .0
            .get_or_insert_with(|| Box::pin(tokio::time::sleep_until(deadline)));
        if sleep.deadline() > deadline {
            sleep.as_mut().reset(deadline);
        }
        while sleep.as_mut().poll(cx).is_ready() {
            if sleep.deadline() >= deadline {
                return Poll::Ready(());
            }
            sleep.as_mut().reset(deadline);
        }
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn the_timer_fires_at_the_deadline_of_the_last_poll() {
        let (mut timer, started_at) = (LazyTimer::default(), Instant::now());
        let deadline_after = |millis| started_at + Duration::from_millis(millis);
        // Poll without waiting: a late deadline, an earlier one, and a late one again.
        for millis in [60_000, 200, 30_000] {
            let polled = poll_fn(|cx| Poll::Ready(timer.poll(deadline_after(millis), cx)));
            assert!(polled.await.is_pending());
        }
        for millis in [400, 400, 500] {
            poll_fn(|cx| timer.poll(deadline_after(millis), cx)).await;
            assert!(
                Instant::now() >= deadline_after(millis),
                "fired before the deadline of {millis} ms"
            );
        }
        assert!(
            Instant::now() < deadline_after(20_000),
            "the timer waited for an outdated deadline"
        );
    }
}
