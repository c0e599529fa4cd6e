//! A timer that is seldom set.
//!
//! Every request is waited for so long and no longer, and nearly every one is answered long before. To
//! set a timer of the runtime and to take it back costs a lock each. So an alarm that would ring too
//! early is left as it is: when it rings, it is set to what is due by then.

use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::time::{Instant, Sleep};

/// Rings for one waiter after another.
#[derive(Debug, Default)]
pub(crate) struct LazyTimer(Option<Pin<Box<Sleep>>>);

impl LazyTimer {
    /// Ready from `at` on.
    pub(crate) fn poll(&mut self, at: Instant, cx: &mut Context<'_>) -> Poll<()> {
        let sleep = self
            .0
            .get_or_insert_with(|| Box::pin(tokio::time::sleep_until(at)));
        if sleep.deadline() > at {
            sleep.as_mut().reset(at);
        }
        while sleep.as_mut().poll(cx).is_ready() {
            if sleep.deadline() >= at {
                return Poll::Ready(());
            }
            sleep.as_mut().reset(at);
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
    async fn it_rings_when_it_should_whatever_it_was_set_to_before() {
        let (mut timer, started_at) = (LazyTimer::default(), Instant::now());
        let due = |millis| started_at + Duration::from_millis(millis);
        // Asked for and not waited for: later, sooner, and later again.
        for millis in [60_000, 200, 30_000] {
            let polled = poll_fn(|cx| Poll::Ready(timer.poll(due(millis), cx)));
            assert!(polled.await.is_pending());
        }
        for millis in [400, 400, 500] {
            poll_fn(|cx| timer.poll(due(millis), cx)).await;
            assert!(Instant::now() >= due(millis), "{millis} ms too early");
        }
        assert!(Instant::now() < due(20_000), "it did not ring");
    }
}
