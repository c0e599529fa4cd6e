//! Keeps this node's cluster time in line with the log and, on the leader, with the wall clock. An
//! advance moves only the leader's clock forward, without a log entry.
//!
//! On the leader, only the loop that runs the planner changes the time, and only between two runs.
//! So the planner never compares a time from before a step with one from after it.

use std::time::Duration;

use fleet_local::clock::{self, ClusterClock};
use fleet_model::{
    Command, Time,
    plan::clock::{self as rules, Adjustment},
};

use crate::{context::Context, errors::CommandError};

/// The interval of comparisons with the wall clock, and of retries.
const INTERVAL: Duration = Duration::from_secs(1);

/// Sets the clock from the leader's entries, so that time is continuous if this node is elected.
pub(crate) async fn follow(context: &Context) {
    let before = context.local_state().now;
    // Wait until this node has caught up, because the entries that are replayed at startup have old
    // timestamps.
    while context.consensus.read_barrier().await.is_err() {
        tokio::time::sleep(INTERVAL).await;
    }
    let mut state = context.state.clone();
    // Start from the later time, so that a backward step during the wait above counts as a change.
    let mut last = state.borrow().now.max(before);
    while let Ok(entry_time) = state.wait_for(|s| s.now != last).await.map(|s| s.now) {
        context
            .clock
            .set(rules::follower_time(entry_time, clock::wall()));
        last = entry_time;
    }
}

/// Completes when [`adjust`] has something to do.
pub(crate) async fn adjustment_due(context: &Context) {
    while adjustment(context).is_none() {
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Makes the adjustments that are due on the leader.
pub(crate) async fn adjust(context: &Context) {
    while let Some(adjustment) = adjustment(context) {
        match adjustment {
            Adjustment::Advance(to) => {
                let by = to.since(context.now());
                if by > rules::TOLERANCE {
                    tracing::warn!(%by, "advancing cluster time to the log or the wall clock");
                }
                context.clock.set(to);
            }
            Adjustment::Step(to) => step(context, to).await,
        }
        context.observations.restart(context.now());
    }
}

fn adjustment(context: &Context) -> Option<Adjustment> {
    rules::adjustment(&context.state.borrow(), context.now(), clock::wall())
}

/// Steps cluster time to `to`. Other entries get timestamps meanwhile. The state machine ignores a
/// timestamp that is too low, but one that is too high expires timers. So the clock is set back
/// before the commit, but forward only after it.
async fn step(context: &Context, to: Time) {
    let target = ClusterClock::new();
    target.set(to);
    // The step is measured from the last entry, which is old in an idle cluster. So commit a no-op
    // first. `Command::Step` is a batch of planned changes, unrelated to clock steps. The state
    // machine rejects an empty batch, but records its timestamp.
    let no_op = || Command::Step(Vec::new());
    commit(context, no_op).await;
    if target.now() < context.now() {
        context.clock.set(target.now());
        // This second no-op lets proposals that already have a timestamp from the old clock reach
        // the log before the step.
        commit(context, no_op).await;
    }
    commit(context, || Command::SetClock { to: target.now() }).await;
    context.clock.set(target.now());
}

/// Commits a command. Retries while this node is the leader, because an attempt that timed out may
/// still be committed.
async fn commit(context: &Context, command: impl Fn() -> Command) {
    while let Err(CommandError::NotProposed(error)) = context.propose(&command()).await {
        tracing::warn!(%error, "failed setting cluster time; retrying");
        tokio::time::sleep(INTERVAL).await;
    }
}
