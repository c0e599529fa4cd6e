//! The leader's task that copies data for snapshots and restores of resources and volumes.
//! `fleet_model` decides what is copied. (Raft's snapshots are in `fleet_raft`.) The state machine
//! rejects a step whose revision is older than the transfer's.

mod copy;

use std::{panic::AssertUnwindSafe, sync::Arc};

use fleet_local::duties::PerKey;
use fleet_model::{
    State,
    command::{SnapshotCommand, TransferStep},
    data::snapshot::{Transfer, TransferId},
    plan::transfers::{self, MAX_CONCURRENT, Task},
};
use futures::FutureExt as _;
use tokio::time::sleep;

use crate::{
    context::{Context, periodic::RETRY_DELAY},
    errors::CommandError,
};

pub(crate) async fn run(context: &Arc<Context>) {
    let mut states = context.state.clone();
    let mut attempts = PerKey::new(&context.alarms, "snapshots and restores");
    loop {
        let state = states.borrow_and_update().clone();
        for (work, _, transfer) in state.transfers() {
            if attempts.keys().any(|it| *it == work) {
                continue;
            }
            let context = context.clone();
            if transfer.running {
                // Another leader began this transfer, or this leader could not record its result.
                let reason = "the leader changed or lost its quorum".to_owned();
                let step = TransferStep::Interrupted { reason };
                attempts.ensure(work, || async move {
                    commit(&context, work, transfer.revision, step).await;
                });
            } else if attempts.keys().len() < MAX_CONCURRENT
                && let Some(task) = transfers::task(&state, work)
            {
                attempts.ensure(work, || attempt(context, work, transfer, task));
            }
        }
        tokio::select! {
            changed = states.changed() => if changed.is_err() { return },
            () = attempts.ended() => {}
        }
    }
}

/// Copies one part and commits the result. It stops when the work is cancelled.
async fn attempt(context: Arc<Context>, work: TransferId, transfer: Transfer, task: Task) {
    let Some(revision) = commit(&context, work, transfer.revision, TransferStep::Begin).await
    else {
        return;
    };
    let has_ended = |state: &State| {
        let mut all = state.transfers();
        state.index >= revision && !all.any(|(w, _, t)| w == work && t.revision == revision)
    };
    let mut states = context.state.clone();
    let ended = async { states.wait_for(has_ended).await.is_ok() };
    let result = tokio::select! {
        result = AssertUnwindSafe(copy::run(&context, &task)).catch_unwind() => result,
        _ = ended => return,
    };
    let reason = |error: &dyn std::fmt::Display| format!("{}: {error}", task.source);
    let step = match result {
        Ok(Ok(step)) => step,
        Ok(Err(error)) if error.is_transient(&task.direction) => {
            // Gives the worker time to report a database that has failed, so that the next attempt
            // waits for its restart.
            sleep(RETRY_DELAY).await;
            let reason = reason(&error);
            TransferStep::Interrupted { reason }
        }
        Ok(Err(error)) => TransferStep::Failed {
            reason: reason(&error),
        },
        Err(_) => TransferStep::Failed {
            reason: reason(&"internal error; see the log of the leader"),
        },
    };
    commit(&context, work, revision, step).await;
}

/// Commits a step and returns its log index, or `None` if it was rejected or the proposal failed.
async fn commit(
    context: &Context,
    work: TransferId,
    revision: u64,
    step: TransferStep,
) -> Option<u64> {
    let command = SnapshotCommand::Transfer {
        work,
        expected_revision: revision,
        step,
    };
    match context.propose(&command.into()).await {
        Ok(outcome) => return Some(outcome.index),
        // The local state is outdated. Catch up, so that the next attempt has the new revision.
        Err(CommandError::Rejected(_)) => drop(context.quorum_read().await),
        Err(error) => {
            tracing::warn!(%error, ?work, "cannot record the progress of a snapshot or restore");
            sleep(RETRY_DELAY).await;
        }
    }
    None
}
