//! A client's connection from its first request to its end, whoever serves it.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use tokio::sync::watch;

use super::context::Activity;
use crate::clock;
use crate::lifecycle::{Phase, reached_owned};
use crate::limit;

/// A connection that may be asked to end.
pub(crate) struct ConnectionDriver<'a, C, F> {
    connection: Pin<&'a mut C>,
    close: F,
}

impl<'a, C: Future, F: FnMut(Pin<&mut C>)> ConnectionDriver<'a, C, F> {
    /// `close` asks the connection to end once nothing is under way.
    pub(crate) fn new(connection: Pin<&'a mut C>, close: F) -> Self {
        Self { connection, close }
    }

    /// Drives it to its end; asks it to close at `closes_at`, or when it idles too long. One that
    /// was asked and has nothing under way is cut when its client takes none of what is left, and any when the
    /// process cuts them all: then there is nothing to return.
    pub(crate) async fn drive(
        mut self,
        closes_at: Phase,
        activity: &Activity,
        phase: watch::Receiver<Phase>,
    ) -> Option<C::Output> {
        let mut timer = std::pin::pin!(tokio::time::sleep(activity.idle_timeout));
        let mut next = std::pin::pin!(reached_owned(phase.clone(), closes_at));
        let (mut closing, mut last_progress, mut wakers_registered) = (false, None, false);
        loop {
            let event = poll_fn(|cx| {
                if let Poll::Ready(ended) =
                    clock::with_cached_time(|| self.connection.as_mut().poll(cx))
                {
                    return Poll::Ready(Event::Ended(ended));
                }
                // A connection moves several times for each request. The others were asked once, and wake
                // this task when they have something to say.
                if wakers_registered && !timer.is_elapsed() && !phase.has_changed().unwrap_or(true)
                {
                    return Poll::Pending;
                }
                if next.as_mut().poll(cx).is_ready() {
                    return Poll::Ready(if closing { Event::Abort } else { Event::Close });
                }
                let fired = timer.as_mut().poll(cx).map(|()| Event::Timer);
                // Whom a busy connection left no budget has not listened, and is asked again.
                wakers_registered = tokio::task::coop::has_budget_remaining();
                fired
            });
            let wait = match event.await {
                Event::Ended(ended) => return Some(ended),
                Event::Close => Duration::ZERO,
                Event::Abort => return None,
                Event::Timer if !closing => activity.idle_time_left(),
                Event::Timer => {
                    let idle_progress = activity.idle_progress();
                    if idle_progress.is_some() && last_progress == idle_progress {
                        return None;
                    }
                    last_progress = idle_progress;
                    limit::SEND_TIMEOUT
                }
            };
            let wait = if wait.is_zero() {
                closing = true;
                next.set(reached_owned(phase.clone(), Phase::Aborting));
                (self.close)(self.connection.as_mut());
                limit::SEND_TIMEOUT
            } else {
                wait
            };
            timer.as_mut().reset(tokio::time::Instant::now() + wait);
            wakers_registered = false;
        }
    }
}

/// What comes next for a connection.
enum Event<T> {
    Ended(T),
    /// The process wants it to close.
    Close,
    /// It waits for none any more.
    Abort,
    /// It is time to look whether it does anything.
    Timer,
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::time::Instant;

    use tokio::sync::Notify;
    use tokio::task::coop;

    use super::*;

    #[tokio::test]
    async fn a_connection_that_was_too_busy_at_first_is_asked_to_close_all_the_same() {
        let (set_phase, phase) = watch::channel(Phase::Serving);
        let close_requested = Arc::new(AtomicBool::new(false));
        let requested = Arc::clone(&close_requested);
        let polled_again = Arc::new(Notify::new());
        let (polled, mut polls) = (Arc::clone(&polled_again), 0);
        let busy = poll_fn(move |cx| {
            polls += 1;
            if polls == 2 {
                polled.notify_one();
            }
            while polls == 1 && coop::has_budget_remaining() {
                let Poll::Ready(restore) = coop::poll_proceed(cx) else {
                    break;
                };
                restore.made_progress();
            }
            match requested.load(Ordering::Relaxed) {
                true => Poll::Ready(()),
                false => Poll::Pending,
            }
        });
        // A task of its own: nobody else wakes it.
        let driver = tokio::spawn(async move {
            let busy = std::pin::pin!(busy);
            let activity = Activity::new(&Arc::default(), limit::SEND_TIMEOUT, Instant::now());
            let driver =
                ConnectionDriver::new(busy, |_| close_requested.store(true, Ordering::Relaxed));
            driver.drive(Phase::Draining, &activity, phase).await
        });
        // Whom the runtime has interrupted it wakes once; after that it sleeps.
        let limit = Duration::from_secs(20);
        let woken = tokio::time::timeout(limit, polled_again.notified()).await;
        woken.expect("it was not interrupted");
        set_phase.send_replace(Phase::Draining);
        let ended = tokio::time::timeout(limit, driver).await;
        assert_eq!(ended.expect("it was never asked").unwrap(), Some(()));
    }
}
