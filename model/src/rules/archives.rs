//! Decides which databases are archived, and what a point-in-time restore reads.

use crate::{
    Rejection, State, Time,
    cluster::node::{Lease, Role},
    data::{
        resource::{
            Resource,
            archive::{Archive, END_OBJECT, MAX_DAYS, Moment, Replay},
        },
        restore::{Input, Item},
        snapshot::{Filter, SourceName},
    },
    ids::{EnvironmentKey, FrontendId},
    rejection::Code,
    time::Millis,
};

/// The longest time for which a commit is not in the bucket.
pub const MAX_PAUSE: Millis = Millis::seconds(60);
/// A busy database is archived about this often, so that its slot stays below its limit.
const ROUND_BYTES: u64 = 64 << 20;
const BASE_INTERVAL: Millis = Millis::seconds(24 * 3_600);

/// Returns the pause after a round that has archived `bytes`.
#[must_use]
pub fn next_pause(last: Millis, bytes: u64) -> Millis {
    match bytes / ROUND_BYTES {
        0 => MAX_PAUSE.min(Millis(2 * last.0 + 1_000)),
        times => Millis(last.0 / times),
    }
}

#[must_use]
pub fn needs_base(archive: &Archive, now: Time) -> bool {
    let last = archive.bases.last();
    archive.is_suspect || last.is_none_or(|it| now.distance(it.ended) >= BASE_INTERVAL)
}

/// Whether a restore or a new base backup needs newer WAL than the archive has.
#[must_use]
pub fn is_awaited(state: &State, archive: &Archive) -> bool {
    let mut times = replays(state, archive)
        .map(|it| it.time)
        .chain(archive.bases.last().map(|it| it.ended));
    times.any(|time| time > archive.until)
}

/// Warns if a change of the bucket or of its key has made the cluster forget archives.
#[must_use]
pub fn loss_warning(before: &State, after: &State) -> Option<String> {
    let is_forgotten = |it: &&Resource| {
        !periods(before, it).is_empty()
            && after
                .resources
                .get(&it.key)
                .is_some_and(|it| periods(after, it).is_empty())
    };
    let first = &before.resources.values().find(is_forgotten)?.key;
    Some(format!(
        "PostgreSQL resources such as {} of {} can no longer be restored to a time before now; their snapshots remain",
        first.name, first.environment
    ))
}

/// Returns the process whose WAL the leader archives now.
#[must_use]
pub fn source(state: &State, resource: &Resource) -> Option<FrontendId> {
    let has_bucket = state.backups.offsite.is_some() && !state.is_paused();
    let is_wanted = has_bucket
        && !resource.temporary
        && state.preview(&resource.key.environment).is_none()
        && resource.definition.can_archive();
    let process = resource
        .healthy_process()
        .filter(|_| is_wanted && resource.is_ready(state));
    process.map(|process| process.id)
}

/// Returns what the running restores read from an archive.
pub fn replays<'a>(state: &'a State, archive: &'a Archive) -> impl Iterator<Item = &'a Replay> {
    let running = state.restores.values().filter(|it| it.is_running());
    running
        .flat_map(|it| &it.items)
        .filter_map(Item::replay)
        .filter(|it| it.directory == archive.directory)
}

/// Returns the periods to which a resource can be restored, oldest first. The last one has no end
/// if the server can archive its newest commits on demand.
#[must_use]
pub fn periods(state: &State, resource: &Resource) -> Vec<(Time, Option<Time>)> {
    resource
        .archives
        .all
        .iter()
        .filter_map(|it| period(state, resource, it))
        .collect()
}

fn period(state: &State, resource: &Resource, archive: &Archive) -> Option<(Time, Option<Time>)> {
    let archives = &resource.archives;
    let is_live = archives.open() == Some(archive)
        && archives.wal_failure.is_none()
        && source(state, resource).is_some();
    archive
        .period()
        .map(|(from, until)| (from, (!is_live).then_some(until)))
}

/// Returns an item for each PostgreSQL resource of an environment that `filter` selects.
///
/// # Errors
/// If one of them cannot be restored to that time, or `filter` names other data.
pub fn items(
    state: &State,
    key: &EnvironmentKey,
    filter: &Filter,
    moment: Moment,
) -> Result<Vec<Item>, Rejection> {
    let mut items = Vec::new();
    for resource in state.visible_resources(key) {
        let source = SourceName::resource(&resource.key.name);
        if resource.definition.can_archive() && filter.matches(&source) {
            let replay = replay(state, resource, moment)?;
            let item = Item::new(Input::Archive(Box::new(replay)), source);
            check_architecture(state, &item)?;
            items.push(item);
        }
    }
    let other = filter
        .names
        .iter()
        .find(|name| items.iter().all(|it| it.source.name != **name));
    if items.is_empty() || other.is_some() {
        let named = other
            .map(|name| format!(" named {name}"))
            .unwrap_or_default();
        let message = format!(
            "only a resource with PostgreSQL 13 or newer can be restored to a time, and the selected data of {} has none{named}",
            key.name
        );
        let advice = super::conversion::advice(state, key).map(|it| format!("; {it}"));
        let hint = format!(
            "use a snapshot: fleet snapshot list{}",
            advice.unwrap_or_default()
        );
        return Err(Rejection::new(Code::NoData, message).hint(hint));
    }
    Ok(items)
}

pub(crate) fn check_architecture(state: &State, item: &Item) -> Result<(), Rejection> {
    let (source, Some(replay)) = (&item.source, item.replay()) else {
        return Ok(());
    };
    let mut workers = state.nodes_with(Role::Worker);
    let has_worker = workers.any(|it| it.lease != Lease::Lost && replay.runs_on(it));
    let Some(missing) = replay.architecture.as_ref().filter(|_| !has_worker) else {
        return Ok(());
    };
    let message = format!("the archive of {source} needs a worker with the architecture {missing}");
    Err(Rejection::new(Code::NoData, message)
        .hint("add such a worker, or use a snapshot: fleet snapshot list"))
}

pub(crate) fn replay(
    state: &State,
    resource: &Resource,
    moment: Moment,
) -> Result<Replay, Rejection> {
    let found = resource.archives.all.iter().rev().find_map(|archive| {
        let (_, until) = period(state, resource, archive)?;
        let time = match moment {
            Moment::At(time) => until.is_none_or(|until| time <= until).then_some(time)?,
            Moment::Latest => archive.until,
        };
        Some(Replay {
            directory: archive.directory.clone(),
            base: archive
                .bases
                .iter()
                .rfind(|base| base.ended <= time)?
                .name
                .clone(),
            definition: archive.definition.clone(),
            time,
            is_latest: moment == Moment::Latest,
            architecture: archive.architecture.clone(),
        })
    });
    found.ok_or_else(|| {
        let name = &resource.key.name;
        let periods = periods(state, resource).into_iter();
        let periods = Vec::from_iter(periods.map(|(from, until)| {
            format!(
                "from {} until {}",
                from.utc(),
                until.map_or("now".to_owned(), Time::utc)
            )
        }));
        let (problem, hint) = match (periods.is_empty(), &state.backups.offsite) {
            (true, None) => (
                "is not archived, because the cluster has no backup bucket".to_owned(),
                "use a snapshot; for the future: fleet cluster backup bucket s3://BUCKET/PREFIX",
            ),
            (true, Some(_)) => (
                "has no base backup in the bucket yet".to_owned(),
                "use a snapshot: fleet snapshot list",
            ),
            (false, _) => (
                format!("can be restored only to a time {}", periods.join(", or ")),
                "choose such a time or `latest`, or use a snapshot",
            ),
        };
        Rejection::new(Code::NoData, format!("resource {name} {problem}")).hint(hint)
    })
}

/// Returns the resources and volumes of an environment that no item covers.
#[must_use]
pub fn other_sources(state: &State, key: &EnvironmentKey, items: &[Item]) -> Vec<SourceName> {
    let all = state.snapshot_sources(key).into_iter().map(|it| it.name);
    all.filter(|name| items.iter().all(|item| item.source != *name))
        .collect()
}

/// Returns the warnings for a restore of `items`: data that does not go back to the time, and a
/// version that does.
#[must_use]
pub fn warnings(state: &State, key: &EnvironmentKey, items: &[Item]) -> Vec<String> {
    let of_item = |item: &Item| {
        let (source, resource) = (&item.source, state.source_resource(key, &item.source)?);
        let older = &item.replay()?.definition;
        (!resource.definition.can_open_data_of(older)).then(|| {
            let software = older.software();
            format!("{source} returns to {software}; change the manifest too, or upgrade it again")
        })
    };
    items
        .iter()
        .filter_map(of_item)
        .chain(partial_warning(state, key, items))
        .collect()
}

/// Names the data of an environment that a restore to a time does not cover.
#[must_use]
pub fn partial_warning(state: &State, key: &EnvironmentKey, items: &[Item]) -> Option<String> {
    let others = Vec::from_iter(
        other_sources(state, key, items)
            .iter()
            .map(ToString::to_string),
    );
    let is_partial = !others.is_empty()
        && items.iter().any(|it| {
            it.replay()
                .is_some_and(|replay| !replay.is_latest || !it.only_if_lost)
        });
    is_partial.then(|| {
        format!(
            "this data does not go back to that time: {}",
            others.join(", ")
        )
    })
}

/// Whether the bucket must keep the object `name` of an archive. Those of an archive that the state
/// does not know stay for a while, because it may be new, or an earlier backup may refer to it.
#[must_use]
pub fn is_needed(state: &State, directory: &str, name: &str, written: Time) -> bool {
    let mut all = state.resources.values().flat_map(|it| &it.archives.all);
    let Some(archive) = all.find(|it| it.directory == directory) else {
        return state.now.since(written) < Millis::seconds(u64::from(MAX_DAYS) * 24 * 3_600);
    };
    let oldest = archive.bases.first().and_then(|base| base.name.get(..16));
    let segment = name.strip_prefix("base/").or(name.get(8..));
    name == END_OBJECT || name.ends_with(".history") || segment >= oldest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pace_follows_the_rate_of_writes() {
        let mut pause = MAX_PAUSE;
        for bytes_per_ms in [5_000, 50_000, 2_000, 0] {
            for round in 0..20 {
                let bytes = (pause.0 + 1_000) * bytes_per_ms;
                assert!(
                    round < 2 || bytes <= 2 * ROUND_BYTES,
                    "{bytes_per_ms}: {bytes}"
                );
                pause = next_pause(pause, bytes);
            }
        }
        assert_eq!(pause, MAX_PAUSE);
    }
}
