//! When a drill is due, and what it loads.

use crate::{
    State, Time,
    cluster::drill::Outcome,
    data::{
        resource::archive::Moment,
        restore::{Input, Item, Purpose},
        snapshot::SourceName,
    },
    ids::EnvironmentKey,
    rules::{archives, offsite},
    time::Millis,
};

/// A scheduled drill that has failed is repeated after this time at the latest.
const RETRY_AFTER: Millis = Millis::seconds(6 * 3_600);

/// Returns when the next step is due: the start of a scheduled drill, or the next restore or the end
/// of a running one.
#[must_use]
pub fn next_step_at(state: &State) -> Option<Time> {
    let offsite = offsite::active(state).filter(|it| it.last.is_some())?;
    let drills = &offsite.drills;
    if state
        .restores
        .values()
        .any(|it| it.purpose == Purpose::Drill)
    {
        return None;
    }
    if drills.is_running() {
        return Some(Time::default());
    }
    let delay = match drills.failure {
        Some(_) => drills.every?.min(RETRY_AFTER),
        None => drills.every?,
    };
    Some(drills.began.map_or(Time::default(), |at| at.plus(delay)))
}

/// Returns each resource and volume of the cluster, with its result in the last drill.
pub fn outcomes(
    state: &State,
) -> impl Iterator<Item = (&EnvironmentKey, SourceName, Option<&Outcome>)> {
    state.permanent_environments().flat_map(move |key| {
        let history = state.snapshot_histories.get(key);
        state.snapshot_sources(key).into_iter().map(move |source| {
            let outcome = history.and_then(|it| it.drilled.get(&source.name));
            (key, source.name, outcome)
        })
    })
}

/// Returns what a restore of the cluster would load now, or `None` if the bucket has no copy.
pub(crate) fn item(state: &State, key: &EnvironmentKey, source: &SourceName) -> Option<Item> {
    let backup = &state.backups.offsite.as_ref()?.last.as_ref()?.attempt;
    let resource = state.source_resource(key, source);
    let input = match resource.and_then(|it| archives::replay(state, it, Moment::Latest).ok()) {
        Some(replay) => Input::Archive(Box::new(replay)),
        None => Input::Snapshot(
            state
                .last_good_snapshot_among(key, source, |it| backup.has(it.id))?
                .id,
        ),
    };
    Some(Item::new(input, source.clone()))
}
