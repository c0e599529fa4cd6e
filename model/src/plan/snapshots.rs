//! Begins the snapshots that are due, and expires those of destroyed environments.

use std::collections::BTreeSet;

use super::Draft;
use crate::{State, command::SnapshotCommand, snapshot::due};

/// An automated snapshot waits while this many snapshots are in progress, because all environments
/// are due at the same time by default.
const MAX_CONCURRENT: usize = 2;

pub(super) fn plan(state: &State, draft: &mut Draft) {
    let now = draft.now;
    let mut propose = |command: SnapshotCommand| draft.commands.push(command.into());
    let mut wakes = Vec::new();
    for snapshot in state.snapshots.values() {
        if due::has_expired(state, snapshot, now) {
            propose(SnapshotCommand::Expire(snapshot.id));
        }
        wakes.extend(snapshot.expires());
    }
    let in_progress = state.snapshots.values().filter(|s| s.is_in_progress());
    let mut free = MAX_CONCURRENT.saturating_sub(in_progress.count());
    let with_data: BTreeSet<_> = state.volumes.values().map(|v| &v.environment).collect();
    for key in with_data {
        let Some(environment) = state.environments.get(key) else {
            continue;
        };
        let trigger =
            (environment.destroying || free > 0).then(|| due::trigger(state, environment, now));
        if let Some(trigger) = trigger.flatten() {
            free = free.saturating_sub(1);
            propose(SnapshotCommand::BeginDue(key.clone(), trigger));
        }
        let history = state.snapshot_histories.get(key);
        wakes.extend(environment.settings.snapshots.next(now));
        wakes.extend(history.and_then(|history| history.retry_at));
    }
    for at in wakes.into_iter().filter(|at| *at > now) {
        draft.wake(at);
    }
}
