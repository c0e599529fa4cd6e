//! Records what the restore of a drill has found.

use crate::{
    State, cluster::drill::Outcome, command::snapshot::lifecycle, data::restore::Restore,
    maps::update,
};

pub(super) fn record(state: &mut State, restore: &Restore, failure: Option<String>) {
    let began = state
        .backups
        .offsite
        .as_ref()
        .and_then(|it| it.drills.step_began);
    let (Some(began), [item]) = (began, &restore.items[..]) else {
        return;
    };
    if let Some(replay) = item.replay().filter(|_| failure.is_some()) {
        update(&mut state.resources, |resource| {
            let all = resource.archives.all.iter_mut();
            all.filter(|it| it.directory == replay.directory)
                .for_each(|it| it.is_suspect = true);
        });
    }
    let snapshot = item.snapshot().and_then(|id| state.snapshots.get(&id));
    let taken = state
        .part_of(item)
        .and_then(|it| Some(it.data.as_ref()?.taken));
    let outcome = Outcome {
        snapshot: snapshot.map(|it| it.name.clone()),
        until: item.replay().map(|it| it.time).or(taken),
        took: state.now.since(began),
        failure,
    };
    let history = lifecycle::history(state, &restore.environment);
    history.drilled.insert(item.source.clone(), outcome);
}
