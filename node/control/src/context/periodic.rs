//! Runs periodic tasks on the leader.

use std::{sync::Arc, time::Duration};

use fleet_local::clock::thread_time;
use fleet_model::{Command, State, Time};

use crate::context::Context;

/// The delay after a failed attempt.
pub(crate) const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The longest sleep while waiting for the next run. It is limited because the clock can be
/// changed, and the machine can be suspended.
const MAX_SLEEP: Duration = Duration::from_secs(20);

/// Runs `scan`, and returns the pause before the next one. That grows with the cluster, so that the scans take
/// about a hundredth of a core.
pub(crate) fn paced<T>(shortest: Duration, scan: impl FnOnce() -> T) -> (T, Duration) {
    let (began, result) = (thread_time(), scan());
    let pause = 100 * thread_time().saturating_sub(began);
    (result, pause.clamp(shortest, Duration::from_secs(15)))
}

/// Runs `task` on a schedule while this node is the leader. `next_run_at` returns the time of the
/// next run, or `None` if no run is scheduled. `task` gets a state that a quorum has confirmed, and
/// returns the delay before the next check.
pub(crate) async fn run_when_due(
    context: Arc<Context>,
    next_run_at: impl Fn(&State, Time) -> Option<Time>,
    task: impl AsyncFn(&Context, State, Time) -> Duration,
) {
    let mut leadership = context.consensus.leadership();
    let mut state = context.state.clone();
    while leadership
        .wait_for(|leadership| leadership.is_self)
        .await
        .is_ok()
    {
        let now = context.now();
        let next = next_run_at(&state.borrow_and_update(), now);
        let pause = match next {
            // The quorum read stops a leader that has been deposed without noticing.
            Some(at) if at <= now => match context.quorum_read().await {
                Ok(state) if next_run_at(&state, now).is_some_and(|at| at <= now) => {
                    task(&context, state, now).await
                }
                Ok(_) => Duration::ZERO,
                Err(_) => RETRY_DELAY,
            },
            Some(at) => Duration::from_millis(at.since(now).0).min(MAX_SLEEP),
            None => MAX_SLEEP,
        };
        // A state change can move the next run, so it ends a long pause, but not a retry delay.
        tokio::select! {
            changed = state.changed(), if pause > RETRY_DELAY => if changed.is_err() { return },
            () = tokio::time::sleep(pause) => {}
        }
    }
}

/// Commits the result of a task of [`run_when_due`], and returns the delay before the next check.
/// `failure` is logged if that fails.
pub(crate) async fn commit(context: &Context, command: &Command, failure: &str) -> Duration {
    if let Err(error) = context.propose(command).await {
        tracing::warn!(%error, "{failure}");
        return RETRY_DELAY;
    }
    Duration::ZERO
}
