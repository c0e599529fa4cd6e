//! Finds the problems of databases, volumes and snapshots.

use super::{Problem, ProblemKind as Kind, Scene};
use crate::{
    data::volume::{self, Volume},
    status::{durability, sizes, written},
    team::problem::Key,
};

pub(super) fn problems(scene: Scene<'_>) -> Vec<Problem> {
    let (state, mut all) = (scene.state, Vec::new());
    for volume in state
        .volumes
        .values()
        .filter(|it| it.kind != volume::Kind::Temporary)
    {
        of_volume(scene, volume, &mut all);
    }
    for kept in state.kept_volumes.values() {
        let (key, id) = (&kept.volume.environment, kept.volume.id.to_string());
        let newer = kept.missed_writes(state).map(|it| (Kind::NewerData, it));
        let found = newer.or_else(|| Some((Kind::VolumeFound, kept.found_problem()?)));
        all.extend(found.map(|(kind, detail)| Problem::of(key, &id, kind, detail)));
    }
    all.extend(written::problems(state));
    let resources = state.resources.values().filter(|it| !it.temporary);
    all.extend(resources.flat_map(|it| durability::problems(state, it)));
    for (key, history) in &state.snapshot_histories {
        all.extend(
            history
                .failure
                .as_ref()
                .map(|it| Problem::of(key, "", Kind::SnapshotFailed, it)),
        );
    }
    all
}

fn of_volume(scene: Scene<'_>, volume: &Volume, all: &mut Vec<Problem>) {
    let (state, key, name) = (scene.state, &volume.environment, &volume.name);
    let outage = state.volume_outage(volume);
    if let (volume::Kind::Local | volume::Kind::Shared, Some(outage)) = (volume.kind, &outage) {
        all.push(Problem::of(
            key,
            name,
            Kind::VolumeLost,
            format!("volume {name} {outage}"),
        ));
    }
    let reports = volume
        .node
        .and_then(|it| scene.observed.observations.volume_sizes.get(&it));
    let report = reports.and_then(|all| all.iter().find(|it| it.volume == volume.id));
    let report = report.filter(|_| outage.is_none());
    if report.is_none() {
        all.extend(scene.unchanged(&Key::new(Kind::VolumeFull, Some(key), name)));
    }
    all.extend(
        sizes::problems(state, volume, report)
            .map(|it| Problem::of(key, name, Kind::VolumeFull, it)),
    );
}
