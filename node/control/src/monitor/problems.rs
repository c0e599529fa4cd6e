//! Evaluates the list of problems, and on the leader commits their beginnings and ends.

use std::{sync::Arc, time::Duration};

use fleet_local::clock::thread_time;
use fleet_model::{
    State,
    command::ProblemChange,
    history::visits::Visits,
    plan::Observations,
    status::{
        Problem,
        problems::{Observed, Tracker},
    },
};

use crate::context::Context;

/// Followers evaluate it too, so that they know how long each problem has lasted.
pub(crate) async fn run(context: Arc<Context>) {
    loop {
        tokio::time::sleep(Duration::from_millis(Tracker::INTERVAL.0)).await;
        // In a large cluster, it would delay the heartbeats that wait for the same thread.
        let own = context.clone();
        let change = match tokio::task::spawn_blocking(move || update(&own)).await {
            Ok(change) => change,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Err(_) => return,
        };
        if let Some(change) = change
            && let Err(error) = context.propose(&change.into()).await
        {
            tracing::warn!(%error, "cannot record the problems");
        }
    }
}

fn update(context: &Context) -> Option<ProblemChange> {
    let began = thread_time();
    let (state, mut tracker) = (context.local_state(), context.monitor.tracker().clone());
    let change = observe(context, |observed| {
        tracker.update(&state, observed, context.now())
    });
    *context.monitor.tracker() = tracker;
    let spent = thread_time().saturating_sub(began).as_micros() as u64;
    (context.monitor.tracker_micros).fetch_add(spent, std::sync::atomic::Ordering::Relaxed);
    change
}

/// `state` may be the part that a caller sees.
pub(crate) fn list(context: &Context, state: &State) -> Vec<Problem> {
    let tracker = context.monitor.tracker().clone();
    observe(context, |observed| {
        tracker.list(state, observed, context.now())
    })
}

/// Returns the leader's observations with the disks of the nodes.
pub(crate) fn with_disks(context: &Context) -> Observations {
    Observations {
        disks: context.monitor.disks(&context.local_state()),
        ..context.observations.snapshot()
    }
}

fn observe<T>(context: &Context, evaluate: impl FnOnce(Observed<'_>) -> T) -> T {
    let is_leader = context.is_leader();
    // A former leader still has its last reports.
    let (waiting, observations, visits) = match is_leader {
        true => {
            let (waiting, observations) = (context.waiting.borrow().clone(), &context.observations);
            let visits = observations.collector().visits();
            (waiting, with_disks(context), visits)
        }
        false => (Arc::default(), Observations::default(), Visits::default()),
    };
    evaluate(Observed {
        nodes: &super::of_nodes(context),
        is_leader,
        waiting: &waiting,
        observations: &observations,
        visits: &visits,
    })
}
