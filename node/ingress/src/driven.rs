//! A client's connection from its first request to its end, whoever serves it.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use tokio::sync::watch;

use super::caller::Activity;
use super::clock;
use super::lifecycle::{Phase, entered};
use super::limits;

/// A connection that may be asked to end.
pub(super) struct Driven<'a, C, F> {
    connection: Pin<&'a mut C>,
    close: F,
}

impl<'a, C: Future, F: FnMut(Pin<&mut C>)> Driven<'a, C, F> {
    /// `close` asks the connection to end once nothing is under way.
    pub(super) fn new(connection: Pin<&'a mut C>, close: F) -> Self {
        Self { connection, close }
    }

    /// Drives it to its end; asks it to close at `closes_at`, or when it idles too long. One that
    /// was asked and has nothing under way is cut when its client takes none of what is left, and any when the
    /// process cuts them all: then there is nothing to return.
    pub(super) async fn drive(
        mut self,
        closes_at: Phase,
        activity: &Activity,
        phase: watch::Receiver<Phase>,
    ) -> Option<C::Output> {
        let mut timer = std::pin::pin!(tokio::time::sleep(activity.idle_timeout));
        let mut next = std::pin::pin!(entered(phase.clone(), closes_at));
        let (mut closing, mut still_at, mut waiting) = (false, None, false);
        loop {
            let step = poll_fn(|cx| {
                if let Poll::Ready(ended) = clock::step(|| self.connection.as_mut().poll(cx)) {
                    return Poll::Ready(Step::Ended(ended));
                }
                // A connection moves several times for each request. The others were asked once, and wake
                // this task when they have something to say.
                if waiting && !timer.is_elapsed() && !phase.has_changed().unwrap_or(true) {
                    return Poll::Pending;
                }
                if next.as_mut().poll(cx).is_ready() {
                    return Poll::Ready(if closing { Step::Cut } else { Step::Leave });
                }
                let looked = timer.as_mut().poll(cx).map(|()| Step::Look);
                // Whom a busy connection left no budget has not listened, and is asked again.
                waiting = tokio::task::coop::has_budget_remaining();
                looked
            });
            let wait = match step.await {
                Step::Ended(ended) => return Some(ended),
                Step::Leave => Duration::ZERO,
                Step::Cut => return None,
                Step::Look if !closing => activity.left(),
                Step::Look => {
                    let stillness = activity.stillness();
                    if stillness.is_some() && still_at == stillness {
                        return None;
                    }
                    still_at = stillness;
                    limits::TAKE_TIME
                }
            };
            let wait = if wait.is_zero() {
                closing = true;
                next.set(entered(phase.clone(), Phase::Cutting));
                (self.close)(self.connection.as_mut());
                limits::TAKE_TIME
            } else {
                wait
            };
            timer.as_mut().reset(tokio::time::Instant::now() + wait);
            waiting = false;
        }
    }
}

/// What comes next for a connection.
enum Step<T> {
    Ended(T),
    /// The process wants it to close.
    Leave,
    /// It waits for none any more.
    Cut,
    /// It is time to look whether it does anything.
    Look,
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
        let (enter, phase) = watch::channel(Phase::Serving);
        let asked = Arc::new(AtomicBool::new(false));
        let seen = Arc::clone(&asked);
        let again = Arc::new(Notify::new());
        let (polled, mut polls) = (Arc::clone(&again), 0);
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
            match seen.load(Ordering::Relaxed) {
                true => Poll::Ready(()),
                false => Poll::Pending,
            }
        });
        // A task of its own: nobody else wakes it.
        let driven = tokio::spawn(async move {
            let busy = std::pin::pin!(busy);
            let activity = Activity::new(&Arc::default(), limits::TAKE_TIME, Instant::now());
            let driven = Driven::new(busy, |_| asked.store(true, Ordering::Relaxed));
            driven.drive(Phase::Closing, &activity, phase).await
        });
        // Whom the runtime has interrupted it wakes once; after that it sleeps.
        let soon = Duration::from_secs(20);
        let woken = tokio::time::timeout(soon, again.notified()).await;
        woken.expect("it was not interrupted");
        enter.send_replace(Phase::Closing);
        let ended = tokio::time::timeout(soon, driven).await;
        assert_eq!(ended.expect("it was never asked").unwrap(), Some(()));
    }
}
