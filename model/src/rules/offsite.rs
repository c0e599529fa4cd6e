//! When an off-site backup is due, and which blobs it has.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    State, Time,
    build::BuildStatus,
    cluster::offsite::{Attempt, Offsite},
    ids::{Digest, EnvironmentKey},
    time::Millis,
};

pub const INTERVAL: Millis = Millis::seconds(3_600);
/// The shortest time between the backups that new snapshots cause.
const AFTER_SNAPSHOT: Millis = Millis::seconds(60);
/// The delay after a failure doubles from the first value to the second.
const MIN_RETRY: Millis = Millis::seconds(10);
const MAX_RETRY: Millis = Millis::seconds(600);

/// A blob that belongs into a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wanted {
    pub size: u64,
    pub description: String,
    /// The state knows that no node has it. The bucket may still have it.
    pub is_lost: bool,
}

/// Returns the settings, unless backups are off or paused.
#[must_use]
pub fn active(state: &State) -> Option<&Offsite> {
    state
        .backups
        .offsite
        .as_ref()
        .filter(|_| !state.is_paused())
}

#[must_use]
pub fn next_backup_at(state: &State) -> Option<Time> {
    let offsite = active(state)?;
    let is_waiting = !awaited(state).is_empty();
    if !is_waiting && offsite.request > offsite.answered() {
        return Some(Time::default());
    }
    if let Some(failure) = &offsite.failure {
        let delay = MIN_RETRY.0 << failure.count.saturating_sub(1).min(10);
        return Some(failure.at.plus(Millis(delay).min(MAX_RETRY)));
    }
    let delay = match &offsite.last {
        // One slow snapshot must not stop the backups of everything else.
        _ if is_waiting => INTERVAL,
        None => Millis(0),
        Some(last) if has_new_snapshot(state, &last.attempt) => AFTER_SNAPSHOT,
        Some(last) if last.missing_blobs > 0 => MAX_RETRY,
        Some(_) => INTERVAL,
    };
    Some(offsite.last_or_since().plus(delay))
}

/// Returns the environments whose snapshots a requested backup waits for.
#[must_use]
pub fn awaited(state: &State) -> BTreeSet<&EnvironmentKey> {
    let offsite = state.backups.offsite.iter();
    let ids = offsite.clone().flat_map(|offsite| &offsite.snapshots);
    let begun = ids.filter_map(|id| state.snapshots.get(id));
    let running = begun.filter(|s| s.is_in_progress()).map(|s| &s.environment);
    running.chain(offsite.flat_map(|it| &it.queued)).collect()
}

/// Describes a backup of `state` that begins at `now`.
#[must_use]
pub fn attempt(state: &State, now: Time) -> Attempt {
    let request = |offsite: &Offsite| match awaited(state).is_empty() {
        true => offsite.request,
        false => offsite.answered(),
    };
    let unfinished = state.snapshots.values().filter(|s| s.is_in_progress());
    Attempt {
        at: now,
        index: state.index,
        request: state.backups.offsite.as_ref().map_or(0, request),
        newest_snapshot: state.snapshots.keys().next_back().copied(),
        unfinished: unfinished.map(|snapshot| snapshot.id).collect(),
    }
}

fn has_new_snapshot(state: &State, last: &Attempt) -> bool {
    let mut snapshots = state.snapshots.values();
    snapshots.any(|s| !last.has(s.id) && s.is_available() && !s.is_in_progress())
}

/// Returns the blobs of all builds that have not failed, and of all complete snapshots.
#[must_use]
pub fn blobs(state: &State) -> BTreeMap<&Digest, Wanted> {
    let mut blobs = BTreeMap::new();
    let mut add = |digest, size, description, is_lost| {
        let wanted = Wanted {
            size,
            description,
            is_lost,
        };
        // Unchanged data is in several snapshots, and is described by the newest.
        let is_lost = blobs.get(digest).is_none_or(|old: &Wanted| old.is_lost) && is_lost;
        blobs.insert(digest, Wanted { is_lost, ..wanted });
    };
    let builds = state.builds.values();
    for build in builds.filter(|it| !matches!(it.status, BuildStatus::Failed { .. })) {
        for (digest, size, replicas) in build.blobs() {
            let description = format!("build {}/{}", build.app, build.name);
            add(digest, size, description, replicas.is_empty());
        }
    }
    for snapshot in state.snapshots.values().filter(|s| s.is_available()) {
        for part in &snapshot.parts {
            if let Some(blob) = part.data.as_ref().map(|data| &data.blob) {
                let (source, key, name) =
                    (&part.source.name, &snapshot.environment, &snapshot.name);
                let description = format!("{source} of {key} in snapshot {name}");
                add(
                    &blob.digest,
                    blob.size,
                    description,
                    blob.replicas.is_empty(),
                );
            }
        }
    }
    blobs
}
