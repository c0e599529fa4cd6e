//! The next step for data that a restored cluster still has to load.

use crate::{
    State,
    data::{
        pending::PendingData,
        resource::archive::Moment,
        restore::{Input, Item, Status},
        snapshot::Snapshot,
    },
    ids::VolumeId,
    rules::archives,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// The data is back, or no longer wanted, or has no source left.
    Forget,
    RecordFailure(String),
    Load(Box<Item>),
}

/// Returns `None` while the data has to wait.
pub(crate) fn next_step(state: &State, volume: VolumeId) -> Option<Step> {
    let pending = state.cluster.pending_data.get(&volume)?;
    let key = &pending.environment;
    let is_wanted = state.environments.get(key).is_some_and(|e| !e.destroying);
    let Some(item) = item(state, pending).filter(|_| is_wanted && is_lost(state, volume)) else {
        return Some(Step::Forget);
    };
    if let Some(id) = pending.restore {
        return match state.restores.get(&id).map(|restore| &restore.status) {
            Some(Status::Running(_)) => None,
            Some(Status::Failed { reason }) => Some(Step::RecordFailure(reason.clone())),
            _ => Some(Step::RecordFailure("another restore has begun".to_owned())),
        };
    }
    // An environment records only its last restore, so the result of that one is read first.
    let mut others = state.cluster.pending_data.values();
    let must_wait = pending.has_failed()
        || state.last_restore(key).is_some_and(|r| r.is_running())
        || others.any(|other| other.restore.is_some() && other.environment == *key);
    (!must_wait).then_some(Step::Load(Box::new(item)))
}

fn item(state: &State, pending: &PendingData) -> Option<Item> {
    let snapshot = snapshot(state, pending).map(|it| it.id);
    let resource = state.source_resource(&pending.environment, &pending.source);
    let replay = resource
        .filter(|_| pending.uses_archive)
        .and_then(|it| archives::replay(state, it, Moment::Latest).ok());
    let (input, alternative) = match replay {
        Some(replay) => (Input::Archive(Box::new(replay)), snapshot),
        None => (Input::Snapshot(snapshot?), None),
    };
    Some(Item {
        only_if_lost: true,
        alternative,
        skipped_archive: pending.skipped_archive.clone(),
        ..Item::new(input, pending.source.clone())
    })
}

/// An intact volume that has been found on a node is not lost, so no snapshot replaces it.
pub(crate) fn is_lost(state: &State, volume: VolumeId) -> bool {
    let volume = state.volumes.get(&volume);
    volume.is_some_and(|volume| state.volume_outage(volume).is_some())
}

/// Returns the chosen snapshot, or the last good one if the user has destroyed that.
pub(crate) fn snapshot<'a>(state: &'a State, pending: &PendingData) -> Option<&'a Snapshot> {
    let (key, source) = (&pending.environment, &pending.source);
    let chosen = state.last_good_snapshot_among(key, source, |s| Some(s.id) == pending.snapshot);
    chosen.or_else(|| state.last_good_snapshot(key, source))
}
