//! Loads the data of a cluster that was restored from a bucket.

use std::sync::Arc;

use super::{Detail, Rejection, restore, system_actor};
use crate::{
    State,
    data::{
        pending::{ATTEMPTS, PendingData},
        restore::Purpose,
    },
    ids::{EnvironmentKey, VolumeId},
    maps::update,
    rules::{
        archives,
        newest::{self, Origin},
        pending_data::{self, Step},
    },
};

/// Records every resource and volume that has a source. All their nodes have been removed.
pub(super) fn record_all(state: &mut State, with_archives: bool) {
    let before = state.clone();
    for key in before.environments.keys() {
        for source in before.snapshot_sources(key) {
            let snapshot = before.last_good_snapshot(key, &source.name);
            let newest = newest::of(&before, key, &source.name).filter(|_| with_archives);
            let uses_archive = newest.is_some_and(|it| matches!(it.origin, Origin::Archive(..)));
            if snapshot.is_none() && !uses_archive {
                continue;
            }
            let pending = PendingData {
                environment: key.clone(),
                source: source.name,
                snapshot: snapshot.map(|it| it.id),
                restore: None,
                failures: 0,
                failure: String::new(),
                uses_archive,
                skipped_archive: None,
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
        Step::RecordFailure(reason) => record_failure(state, &mut pending, reason),
        Step::Load(item) => match archives::check_architecture(state, &item) {
            Err(refusal) => record_failure(state, &mut pending, refusal.message),
            Ok(()) => {
                let (items, actor) = (vec![*item], system_actor());
                let id = restore::begin(state, key, Purpose::Replace, items, Vec::new(), &actor)?;
                pending.restore = Some(id);
            }
        },
    }
    state.cluster.pending_data.insert(volume, pending);
    Ok(Detail::Done)
}

/// A replay has made several attempts already, so the snapshot is next, if there is one.
fn record_failure(state: &State, pending: &mut PendingData, reason: String) {
    pending.restore = None;
    if pending.uses_archive && pending_data::snapshot(state, pending).is_some() {
        (pending.uses_archive, pending.skipped_archive) = (false, Some(reason));
    } else {
        (pending.failures, pending.failure) = (pending.failures + 1, reason);
    }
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
