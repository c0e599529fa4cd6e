//! Runs the planner on the leader when the state or the observations change, and at the wake-up
//! time of the last plan.
//!
//! Load measurements arrive constantly and rarely change a frontend count. They trigger only the
//! autoscaler, at most once per second, and only if a service is autoscaled.

use std::{sync::Arc, time::Duration};

use fleet_local::clock::thread_time;
use fleet_model::{Command, State, command::Code, plan, rules::report::Waiting};
use futures::future::{OptionFuture, join_all};
use tokio::{sync::watch, time::Instant};

use crate::{cluster::cluster_time, context::Context, errors::CommandError};

/// The delay after a plan whose commands all failed, so that a disagreement between the planner and
/// the Raft state machine does not cause a busy loop.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// How often the measurements of deleted frontends and services are dropped.
const PRUNE_INTERVAL: Duration = Duration::from_secs(30);

/// The writes of users and Raft's heartbeats wait while a batch is applied. The loss of hundreds of workers in one
/// batch would last until the next election.
const COMMANDS_AT_ONCE: usize = 16;

/// The planner works for at most a quarter of the time, so that in a large cluster each plan covers many changes.
const PAUSE_PER_PLANNING_TIME: u32 = 3;
const MAX_PAUSE: Duration = Duration::from_millis(500);
/// A timer would round a shorter pause up.
const MIN_PAUSE: Duration = Duration::from_millis(3);

pub(crate) async fn run(context: Arc<Context>, mut stopped: watch::Receiver<bool>) {
    let mut leadership = context.consensus.leadership();
    let started = std::time::Instant::now();
    loop {
        let term = tokio::select! {
            biased;
            _ = stopped.changed() => return,
            leads = leadership.wait_for(|leadership| leadership.is_self) => match leads {
                Ok(leadership) => leadership.term,
                Err(_) => return,
            },
            () = cluster_time::follow(&context) => return,
        };
        tracing::info!(term, "this node is the leader");
        // From here on, a jump of the wall clock takes effect only through `cluster_time::adjust`.
        context.clock.set(context.now());
        context.observations.reset(
            context.now(),
            fleet_model::time::Millis::seconds(started.elapsed().as_secs()),
        );
        tokio::select! {
            // Check leadership first. Otherwise a former leader could forward its pending change of
            // cluster time to the new leader.
            biased;
            _ = stopped.changed() => return,
            _ = leadership.wait_for(|l| !l.is_self || l.term != term) => {}
            () = plan_continuously(&context) => {}
        }
        context.waiting.send_replace(Arc::default());
        tracing::info!(term, "this node is no longer the leader");
    }
}

async fn plan_continuously(context: &Context) {
    // Planning must wait until all entries of earlier leaders are applied, and older data is migrated.
    while let Err(error) = context.quorum_read().await {
        tracing::debug!(%error, "waiting for a quorum before planning");
        tokio::time::sleep(RETRY_DELAY).await;
    }
    let mut state = context.state.clone();
    let mut last_pruned = Instant::now();
    loop {
        cluster_time::adjust(context).await;
        let snapshot = state.borrow_and_update().clone();
        if last_pruned.elapsed() >= PRUNE_INTERVAL {
            last_pruned = Instant::now();
            context.observations.prune_measurements(&snapshot);
        }
        let (now, began) = (context.now(), thread_time());
        let mut observations = context.observations.take_for_plan(now);
        observations.full_disks = context.monitor.full_disks(&snapshot);
        observations.disks = context.monitor.disks(&snapshot);
        let mut plan = plan::plan(&snapshot, &observations, now);
        plan.commands
            .extend(plan::resources::passwords(&snapshot, rand::random));
        publish(context, plan.waiting);
        let pause = thread_time().saturating_sub(began) * PAUSE_PER_PLANNING_TIME;
        let pause = (pause >= MIN_PAUSE).then(|| tokio::time::sleep(pause.min(MAX_PAUSE)));
        drop(observations);
        if !plan.commands.is_empty() && commit_all(context, &plan.commands).await == 0 {
            tokio::time::sleep(RETRY_DELAY).await;
        }
        OptionFuture::from(pause).await;
        if !plan.commands.is_empty() {
            continue;
        }
        let wake = plan.next_wake.map_or(Duration::from_secs(3600), |at| {
            Duration::from_millis(at.since(context.now()).0)
        });
        let commands = tokio::select! {
            changed = state.changed() => match changed {
                Ok(()) => Vec::new(),
                Err(_) => return,
            },
            () = context.observations.changed() => Vec::new(),
            () = cluster_time::adjustment_due(context) => Vec::new(),
            () = tokio::time::sleep(wake) => Vec::new(),
            commands = autoscale(context, &snapshot) => commands,
        };
        commit_all(context, &commands).await;
    }
}

/// Runs the autoscaler on new measurements until it returns commands. The caller must cancel this
/// future when the state changes, because `state` is not read again.
async fn autoscale(context: &Context, state: &State) -> Vec<Command> {
    loop {
        context.observations.wait_for_measurement().await;
        let now = context.now();
        let commands = plan::rescale(state, &context.observations.take_for_plan(now), now);
        if !commands.is_empty() {
            return commands;
        }
    }
}

/// Commits the commands of a plan, and returns how many took effect.
async fn commit_all(context: &Context, commands: &[Command]) -> usize {
    let mut results = Vec::new();
    for chunk in commands.chunks(COMMANDS_AT_ONCE) {
        results.extend(join_all(chunk.iter().map(|command| context.propose(command))).await);
    }
    let mut effective = 0;
    for (command, result) in commands.iter().zip(results) {
        match result {
            Ok(_) => effective += 1,
            Err(CommandError::Rejected(rejection)) if rejection.code == Code::Stale => {
                tracing::debug!(%rejection, "a planned command is outdated");
            }
            Err(error) => tracing::warn!(%error, ?command, "a planned command failed"),
        }
    }
    effective
}

/// Publishes what the plan is waiting for, if that has changed.
fn publish(context: &Context, waiting: Vec<Waiting>) {
    context.waiting.send_if_modified(|before| {
        let changed = **before != waiting;
        if changed {
            *before = Arc::new(waiting);
        }
        changed
    });
}
