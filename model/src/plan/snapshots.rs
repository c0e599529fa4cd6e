//! Begins the snapshots and drills that are due, and expires those of destroyed environments. A snapshot is
//! due on the environment's daily schedule, an initial one for new data, and a final one when the
//! environment is being destroyed.

use std::collections::{BTreeMap, BTreeSet};

use super::Draft;
use crate::{
    State,
    command::{DrillCommand, OffsiteCommand, SnapshotCommand},
    data::snapshot::{SourceKind, SourceName},
    data::volume::{Kind, Volume},
    rules::{drills, snapshots::due},
};

/// A scheduled snapshot waits while this many snapshots are in progress, because all environments
/// are due at the same time by default.
const MAX_CONCURRENT: usize = 2;

pub(super) fn plan(state: &State, draft: &mut Draft) {
    let now = draft.now;
    let mut propose = |command: SnapshotCommand| draft.commands.push(command.into());
    let mut wake_times = Vec::new();
    for snapshot in state.snapshots.values() {
        if due::has_expired(state, snapshot, now) {
            propose(SnapshotCommand::Expire(snapshot.id));
        }
        wake_times.extend(snapshot.expires());
    }
    let in_progress = state.snapshots.values().filter(|s| s.is_in_progress());
    let mut free = MAX_CONCURRENT.saturating_sub(in_progress.count());
    // A scheduled snapshot is due only if a volume existed at the last scheduled time, and an
    // initial one only for a volume without any. Finding these in one pass avoids the more expensive
    // `due::trigger` in the other environments.
    let mut with_new_data = BTreeSet::new();
    let mut oldest_data = BTreeMap::new();
    for volume in state
        .volumes
        .values()
        .filter(|v| !matches!(v.kind, Kind::PerNode | Kind::Standby))
    {
        let oldest = oldest_data
            .entry(&volume.environment)
            .or_insert(volume.created);
        *oldest = volume.created.min(*oldest);
        if may_be_new(state, volume) {
            with_new_data.insert(&volume.environment);
        }
    }
    for (key, oldest) in oldest_data {
        let Some(environment) = state.environments.get(key) else {
            continue;
        };
        let schedule = environment.settings.snapshots;
        let may_be_due = schedule.last(now) > Some(oldest) || with_new_data.contains(key);
        if (environment.destroying || (free > 0 && may_be_due))
            && let Some(trigger) = due::trigger(state, environment, now)
        {
            free = free.saturating_sub(1);
            propose(SnapshotCommand::BeginDue(key.clone(), trigger));
        }
        let history = state.snapshot_histories.get(key);
        wake_times.extend(schedule.next(now));
        wake_times.extend(history.and_then(|history| history.retry_at));
        wake_times.extend(history.and_then(|history| history.initial_retry_at));
    }
    // A snapshot that began before the request for a backup would lack the latest writes.
    let queued = state.backups.offsite.iter().flat_map(|it| &it.queued);
    let idle = queued.filter(|key| !state.snapshots_of(key).any(|s| s.is_in_progress()));
    let begin = |key| OffsiteCommand::BeginSnapshot(Clone::clone(key)).into();
    draft.commands.extend(idle.take(free).map(begin));
    match drills::next_step_at(state) {
        Some(at) if at <= now => draft
            .commands
            .push(OffsiteCommand::Drill(DrillCommand::Advance).into()),
        at => wake_times.extend(at),
    }
    for at in wake_times.into_iter().filter(|at| *at > now) {
        draft.wake(at);
    }
}

fn may_be_new(state: &State, volume: &Volume) -> bool {
    let is_resource = volume.kind == Kind::Resource;
    let is_volume = |source: &SourceName| {
        source.name == volume.name && (source.kind == SourceKind::Resource) == is_resource
    };
    let history = state.snapshot_histories.get(&volume.environment);
    history.is_none_or(|history| !history.past_initial.iter().any(is_volume))
}
