//! How far a restored cluster is with its data, and the problems that follow from a restore.

use super::{Problem, ProblemKind};
use crate::{
    State, Time,
    cluster::node::{Lease, Node, Role},
    data::{
        pending::PendingData,
        snapshot::{RestoreRecord, Source},
    },
    ids::EnvironmentKey,
    plan::pending_data::obstacle,
    rules::coverage::{DataCoverage, Saved},
    rules::{archives, pending_data},
    text,
};

/// The status of one resource or volume after a restore of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DataStatus {
    /// It is being loaded, waits for its turn, or its database is starting.
    Loading,
    /// It is loaded as soon as this obstacle is gone.
    Blocked(String),
    Loaded,
    /// It is loaded from a backup that the user has chosen, and its archive has later commits.
    BehindArchive(String),
    /// It is loaded from a snapshot, because its newer archive could not be replayed.
    Older(String),
    /// It needs no snapshot: its volume was found on a node, or it is new.
    Intact,
    Failed(String),
    /// It is not going to be loaded.
    Lost,
}

/// Returns every resource and volume with the snapshot that it has or gets its data from.
#[must_use]
pub fn data(state: &State, now: Time) -> Vec<(DataCoverage, DataStatus)> {
    let mut all = Vec::new();
    for key in state.environments.keys() {
        for source in state.snapshot_sources(key) {
            let (saved, status) = match state.source_outage(&source) {
                None => available(state, key, &source),
                Some(_) => unavailable(state, key, &source, now),
            };
            let record = record(state, key, &source).filter(|it| it.snapshot.is_none());
            let archived = record.map(|it| it.taken);
            let (environment, source) = (key.clone(), source.name);
            let data = DataCoverage {
                environment,
                source,
                saved,
                archived,
            };
            all.push((data, status));
        }
    }
    all
}

/// Returns the restore that has brought back the data in this cluster.
fn record<'a>(
    state: &'a State,
    key: &EnvironmentKey,
    source: &Source,
) -> Option<&'a RestoreRecord> {
    let backup_taken = state.cluster.origin.as_ref().map(|origin| origin.taken);
    let record = state
        .snapshot_histories
        .get(key)?
        .restored
        .get(&source.name);
    record.filter(|it| it.volume == source.volume && Some(it.at) > backup_taken)
}

fn available(state: &State, key: &EnvironmentKey, source: &Source) -> (Option<Saved>, DataStatus) {
    let Some(record) = record(state, key, source) else {
        return (None, DataStatus::Intact);
    };
    let snapshot = record.snapshot.as_ref();
    let snapshot = snapshot.and_then(|name| state.snapshot_named(&key.app, name.as_str()).ok());
    let saved = snapshot.and_then(|snapshot| Saved::of(snapshot, &source.name));
    let resource = state.source_resource(key, &source.name);
    let replay = format!(
        "fleet snapshot restore --at latest --only {} {}",
        source.name.name,
        key.flags()
    );
    let periods = resource
        .map(|it| archives::periods(state, it))
        .unwrap_or_default();
    let is_behind = periods
        .last()
        .is_some_and(|(_, until)| *until > Some(record.taken));
    let status = match (
        resource.filter(|it| !it.is_ready(state)),
        &record.skipped_archive,
    ) {
        (Some(resource), _) => resource
            .failure(state)
            .map_or(DataStatus::Loading, DataStatus::Failed),
        (None, Some(reason)) => DataStatus::Older(format!(
            "its archive could not be replayed: {reason}; to try again before you resume: {replay}"
        )),
        (None, None) if state.is_paused() && is_behind => DataStatus::BehindArchive(format!(
            "its archive has later commits; to get them, before you resume: {replay}"
        )),
        (None, None) => DataStatus::Loaded,
    };
    (saved, status)
}

fn unavailable(
    state: &State,
    key: &EnvironmentKey,
    source: &Source,
    now: Time,
) -> (Option<Saved>, DataStatus) {
    let (snapshot, status) = match state.cluster.pending_data.get(&source.volume) {
        Some(pending) => (
            pending_data::snapshot(state, pending),
            pending_status(state, pending, now),
        ),
        None => (
            state.last_good_snapshot(key, &source.name),
            DataStatus::Lost,
        ),
    };
    let saved = snapshot.and_then(|snapshot| Saved::of(snapshot, &source.name));
    (saved, status)
}

fn pending_status(state: &State, pending: &PendingData, now: Time) -> DataStatus {
    if pending.has_failed() {
        return DataStatus::Failed(pending.failure.clone());
    }
    let is_connecting = |node: &Node| match node.lease {
        Lease::New | Lease::Suspect => true,
        Lease::Ready => node.facts.is_none(),
        Lease::Lost => false,
    };
    if pending.restore.is_some() || state.nodes_with(Role::Worker).any(is_connecting) {
        return DataStatus::Loading;
    }
    obstacle(state, pending, now).map_or(DataStatus::Loading, DataStatus::Blocked)
}

pub(super) fn problems(state: &State) -> impl Iterator<Item = Problem> {
    let paused = state.is_paused().then(|| {
        let detail = "the cluster is paused after a restore, and runs no app; unless this is a \
                      rehearsal: fleet cluster resume";
        (ProblemKind::ClusterPaused, detail.to_owned())
    });
    let not_loaded = not_loaded(state).map(|detail| (ProblemKind::DataNotLoaded, detail));
    let all = paused.into_iter().chain(not_loaded);
    all.map(|(kind, detail)| Problem::of_cluster(kind, detail))
}

/// Describes the first data that is not loaded without the user's help.
fn not_loaded(state: &State) -> Option<String> {
    let mut details = state.cluster.pending_data.values().filter_map(|pending| {
        let (source, key) = (&pending.source, &pending.environment);
        match pending_status(state, pending, state.now) {
            DataStatus::Blocked(why) => Some(format!("{key}: {source} waits to be loaded: {why}")),
            DataStatus::Failed(why) => Some(format!(
                "{key}: {source} could not be loaded: {why}; to try again: \
                 fleet snapshot restore --lost -e {} -a {}",
                key.name, key.app
            )),
            _ => None,
        }
    });
    let first = details.next()?;
    Some(text::and_more(&first, details.count()))
}
