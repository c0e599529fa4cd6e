//! Invariants of snapshots and restores.

use std::collections::BTreeSet;

use crate::{
    State,
    data::restore::Stage,
    data::snapshot::{FinalSnapshot, Status, Verification},
    data::volume::Kind,
};

pub(super) fn snapshots_are_consistent(state: &State, problems: &mut Vec<String>) {
    let mut names = BTreeSet::new();
    for snapshot in state.snapshots.values() {
        let (key, stored) = (&snapshot.environment, snapshot.blobs().count());
        let pending = snapshot.status == Status::Available(Verification::Pending);
        let has_environment = state.environments.contains_key(key);
        let mut replicas = snapshot.blobs().flat_map(|blob| &blob.replicas);
        let rules = [
            (
                snapshot.is_kept() || names.insert((&key.app, &snapshot.name)),
                "has a name that is not unique",
            ),
            (!snapshot.parts.is_empty(), "has no parts"),
            (
                snapshot.orphaned.is_some() || has_environment,
                "has no environment",
            ),
            (
                snapshot.orphaned.is_none() || !snapshot.is_in_progress(),
                "cannot end",
            ),
            (
                !snapshot.is_available() || stored == snapshot.parts.len(),
                "is incomplete",
            ),
            (
                pending == state.verification_of(snapshot.id).is_some()
                    || state.is_taken_for_clone(snapshot.id),
                "has the wrong verification",
            ),
            (
                replicas.all(|node| state.nodes.contains_key(node)),
                "is on a removed node",
            ),
        ];
        let broken = rules.into_iter().filter(|(holds, _)| !holds);
        problems.extend(broken.map(|(_, what)| format!("snapshot {} {what}", snapshot.name)));
    }
    let missing = state
        .builds_of_snapshots()
        .filter(|(id, _)| !state.builds.contains_key(*id));
    problems.extend(missing.map(|(id, s)| format!("snapshot {} lacks build {id}", s.name)));
    for (key, history) in &state.snapshot_histories {
        if !state.environments.contains_key(key) {
            problems.push(format!(
                "{key} has a history of snapshots and does not exist"
            ));
        }
        // The final snapshot is taken before an environment is destroyed.
        if let Some(FinalSnapshot::Begun(id)) = history.final_snapshot
            && !state.snapshots.get(&id).is_some_and(|s| s.is_in_progress())
        {
            problems.push(format!("{key} waits for a snapshot that has ended"));
        }
    }
}

/// Each restore has an environment, which has at most one restore besides trial restores. Running
/// restores have their snapshots. Every temporary resource or volume, into which a snapshot is
/// loaded, belongs to a restore, or is the copy of a move or a mirror.
pub(super) fn restores_are_consistent(state: &State, problems: &mut Vec<String>) {
    let (mut environments, mut instances) = (BTreeSet::new(), BTreeSet::new());
    let mut volumes = BTreeSet::new();
    for restore in state.restores.values() {
        let key = &restore.environment;
        let is_extra = restore.purpose.keeps_data() && !environments.insert(key);
        if is_extra || !state.environments.contains_key(key) {
            problems.push(format!(
                "restore {} is not the only one of an environment",
                restore.id
            ));
        }
        for item in &restore.items {
            if restore.is_running() && item.snapshot().is_some() && state.part_of(item).is_none() {
                problems.push(format!("restore {} lacks its snapshot", restore.id));
            }
            match &item.stage {
                Stage::LoadingDump(name) => instances.extend([(key, name)]),
                Stage::LoadingFiles(id) | Stage::Loaded { volume: id, .. } => volumes.extend([*id]),
                Stage::Waiting | Stage::Done => {}
            }
        }
    }
    for key in state
        .resources
        .values()
        .filter(|r| r.temporary)
        .map(|r| &r.key)
    {
        if !instances.contains(&(&key.environment, &key.name)) {
            problems.push(format!("temporary resource {} has no restore", key.name));
        }
    }
    let moves = state.moves.values().filter(|it| it.is_undecided());
    volumes.extend(moves.flat_map(|it| &it.items).map(|item| item.copy));
    for volume in state.volumes.values().filter(|v| v.kind == Kind::Temporary) {
        if !volumes.contains(&volume.id) && !state.is_mirror_copy(volume.id) {
            problems.push(format!("temporary volume {} has no restore", volume.id));
        }
    }
}
