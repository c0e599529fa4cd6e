//! Loads the data of a cluster that was restored from a bucket.

use std::sync::Arc;

use super::{Detail, Rejection, restore, system_actor};
use crate::{
    State,
    data::{
        pending::{ATTEMPTS, PendingData},
        restore::{Input, Item, Purpose, Stage},
    },
    ids::{EnvironmentKey, VolumeId},
    maps::update,
    rules::pending_data::{self, Step},
};

/// Records every resource and volume that has a snapshot. All their nodes have been removed.
pub(super) fn record_all(state: &mut State) {
    let before = state.clone();
    for key in before.environments.keys() {
        for source in before.snapshot_sources(key) {
            let Some(snapshot) = before.last_good_snapshot(key, &source.name) else {
                continue;
            };
            let pending = PendingData {
                environment: key.clone(),
                source: source.name,
                snapshot: snapshot.id,
                restore: None,
                failures: 0,
                failure: String::new(),
            };
            state.cluster.pending_data.insert(source.volume, pending);
        }
    }
}

pub(super) fn advance(state: &mut State, volume: VolumeId) -> Result<Detail, Rejection> {
    let step = pending_data::next_step(state, volume);
    let (Some(step), Some(mut pending)) = (step, state.cluster.pending_data.remove(&volume)) else {
        return Err(Rejection::stale("the pending data"));
    };
    let key = &pending.environment;
    match step {
        Step::Forget => {
            let is_running = |id: &_| state.restores.get(id).is_some_and(|r| r.is_running());
            if let Some(id) = pending.restore.filter(is_running) {
                let reason = format!("{} no longer needs it", pending.source);
                restore::end(state, id, Some(reason));
            }
            return Ok(Detail::Done);
        }
        Step::RecordFailure(reason) => {
            pending.failures += 1;
            (pending.restore, pending.failure) = (None, reason);
        }
        Step::Load(snapshot) => {
            let items = vec![Item {
                input: Input::Snapshot(snapshot),
                source: pending.source.clone(),
                stage: Stage::Waiting,
                only_if_lost: true,
            }];
            let actor = system_actor();
            let id = restore::begin(state, key, Purpose::Replace, items, Vec::new(), &actor)?;
            pending.restore = Some(id);
        }
    }
    state.cluster.pending_data.insert(volume, pending);
    Ok(Detail::Done)
}

/// Ends the attempts in an environment whose restore the user has cancelled.
pub(super) fn cancel(state: &mut State, key: &EnvironmentKey, actor: &Arc<str>) {
    update(&mut state.cluster.pending_data, |pending| {
        if pending.environment == *key && !pending.has_failed() {
            (pending.restore, pending.failures) = (None, ATTEMPTS);
            pending.failure = format!("cancelled by {actor}");
        }
    });
}
