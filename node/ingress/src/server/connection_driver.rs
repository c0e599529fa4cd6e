//! Drives a client connection of any HTTP version, and applies the idle timeout and shutdown.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use tokio::sync::watch;

use super::context::Activity;
use crate::clock;
use crate::lifecycle::{Phase, reached_owned};
use crate::limit;

/// Polls the connection to its end. Starts a graceful shutdown when the ingress process reaches
/// the shutdown phase `closes_at`, or after the idle timeout. For that it calls `close`, which must
/// make the connection end once its requests have finished.
///
/// Returns `None` if the connection is aborted: in [`Phase::Aborting`], or when it is shutting
/// down, has no requests, and its client stops reading.
pub(crate) async fn drive<C: Future>(
    mut connection: Pin<&mut C>,
    mut close: impl FnMut(Pin<&mut C>),
    closes_at: Phase,
    activity: &Activity,
    phase: watch::Receiver<Phase>,
) -> Option<C::Output> {
    let mut timer = std::pin::pin!(tokio::time::sleep(activity.idle_timeout));
    let mut next_phase = std::pin::pin!(reached_owned(phase.clone(), closes_at));
    let (mut closing, mut last_bytes_written, mut wakers_registered) = (false, None, false);
    loop {
        let event = poll_fn(|cx| {
            if let Poll::Ready(output) = clock::with_cached_time(|| connection.as_mut().poll(cx)) {
                return Poll::Ready(Event::Ended(output));
            }
            // A connection is polled several times per request. Skip polling the timer and the
            // phase while neither has fired: their wakers are already registered.
            if wakers_registered && !timer.is_elapsed() && !phase.has_changed().unwrap_or(true) {
                return Poll::Pending;
            }
            if next_phase.as_mut().poll(cx).is_ready() {
                return Poll::Ready(if closing { Event::Abort } else { Event::Close });
            }
            let timer_event = timer.as_mut().poll(cx).map(|()| Event::Timer);
            // If the connection used up tokio's cooperative budget, `next_phase` and `timer`
            // have not registered their wakers and must be polled again.
            wakers_registered = tokio::task::coop::has_budget_remaining();
            timer_event
        });
        let wait = match event.await {
            Event::Ended(output) => return Some(output),
            Event::Close => Duration::ZERO,
            Event::Abort => return None,
            Event::Timer if !closing => activity.idle_time_left(),
            Event::Timer => {
                let bytes_written = activity.bytes_written_if_idle();
                if bytes_written.is_some() && last_bytes_written == bytes_written {
                    return None;
                }
                last_bytes_written = bytes_written;
                limit::SEND_TIMEOUT
            }
        };
        let wait = if wait.is_zero() {
            closing = true;
            next_phase.set(reached_owned(phase.clone(), Phase::Aborting));
            close(connection.as_mut());
            limit::SEND_TIMEOUT
        } else {
            wait
        };
        timer.as_mut().reset(tokio::time::Instant::now() + wait);
        wakers_registered = false;
    }
}

enum Event<T> {
    Ended(T),
    /// The process wants the connection to close.
    Close,
    /// The process no longer waits for connections.
    Abort,
    /// It is time to check whether the connection is idle or, during its shutdown, whether its
    /// client has stopped reading.
    Timer,
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use tokio::sync::Notify;
    use tokio::task::coop;

    use super::*;

    #[tokio::test]
    async fn a_connection_that_exhausted_its_budget_is_still_closed() {
        let (set_phase, phase) = watch::channel(Phase::Serving);
        let close_requested = Arc::new(AtomicBool::new(false));
        let close_flag = Arc::clone(&close_requested);
        let polled_again = Arc::new(Notify::new());
        let (polled, mut polls) = (Arc::clone(&polled_again), 0);
        let busy_connection = poll_fn(move |cx| {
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
            match close_flag.load(Ordering::Relaxed) {
                true => Poll::Ready(()),
                false => Poll::Pending,
            }
        });
        // A separate task, so that nothing else wakes it.
        let driver = tokio::spawn(async move {
            let busy_connection = std::pin::pin!(busy_connection);
            let activity = Activity::new(&Arc::default(), limit::SEND_TIMEOUT);
            drive(
                busy_connection,
                |_| close_requested.store(true, Ordering::Relaxed),
                Phase::Draining,
                &activity,
                phase,
            )
            .await
        });
        // The runtime wakes a task once after its budget ran out. Then the task sleeps.
        let limit = Duration::from_secs(20);
        let woken = tokio::time::timeout(limit, polled_again.notified()).await;
        woken.expect("the task was not polled again");
        set_phase.send_replace(Phase::Draining);
        let output = tokio::time::timeout(limit, driver).await;
        assert_eq!(
            output.expect("the connection was not closed").unwrap(),
            Some(())
        );
    }
}
