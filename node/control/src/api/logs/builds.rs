//! Serves the log of a finished build in the same format as the logs from worker nodes.

use std::{collections::BTreeSet, time::Duration};

use fleet_model::{
    State,
    app::release::Release,
    build::Build,
    ids::{BuildId, EnvironmentKey, LoadedKey},
};
use fleet_proto::internal::{LogCursor, LogPage, ReadLogRequest, StoredLogGroup, StoredLogLine};
use tokio::time::timeout;

use crate::api::Api;

pub(super) const GROUP: &str = "build";

/// The time limit for a read, which may have to copy the log from an unresponsive control node.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// The releases of an environment that have a build.
pub(super) fn releases_with_builds<'a>(
    state: &'a State,
    key: &'a EnvironmentKey,
) -> impl Iterator<Item = (&'a Release, &'a Build)> {
    let releases = state.releases_of(key);
    releases.filter_map(|release| Some((release, state.builds.get(release.build.as_ref()?)?)))
}

/// Returns one log group for each release whose build has a log.
pub(super) fn groups(state: &State, key: &EnvironmentKey) -> Vec<StoredLogGroup> {
    let logged = releases_with_builds(state, key).filter(|(_, build)| build.log.is_some());
    let groups = logged.map(|(release, build)| {
        let loaded = state.loaded.get(&LoadedKey {
            environment: key.clone(),
            release: release.id.clone(),
        });
        StoredLogGroup {
            release_id: release.id.to_string(),
            release_name: loaded.map_or(&build.name, |loaded| &loaded.name).clone(),
            group: GROUP.to_owned(),
            first_us: build.created.0 * 1_000,
            last_us: build.updated.0 * 1_000,
        }
    });
    groups.collect()
}

/// The builds that can have lines for `filter`.
pub(super) fn matching(
    state: &State,
    key: &EnvironmentKey,
    filter: &ReadLogRequest,
) -> BTreeSet<BuildId> {
    if !filter.service.is_empty() || !matches!(filter.group.as_str(), "" | GROUP) {
        return BTreeSet::new();
    }
    let ids = &filter.release_ids;
    let builds_named_by_id = ids
        .iter()
        .filter_map(|id| state.builds.get(&BuildId::parse(id)?));
    releases_with_builds(state, key)
        .filter(|(release, _)| ids.is_empty() || ids.contains(&release.id.to_string()))
        .map(|(_, build)| build)
        .chain(builds_named_by_id)
        .filter(|build| build.log.is_some() && build.updated.0 >= filter.since_us / 1_000)
        .map(|build| build.id.clone())
        .collect()
}

/// Reads one page of a build's log. The `segment` of a cursor is the byte offset in the log.
/// `request.tail` is ignored.
pub(super) async fn read(
    api: &Api,
    id: &BuildId,
    request: &ReadLogRequest,
) -> Result<LogPage, String> {
    let state = api.local_state();
    let build = state.builds.get(id).ok_or("deleted")?;
    let size = build.log.as_ref().map_or(0, |log| log.size);
    let cursor = |segment| {
        Some(LogCursor {
            segment,
            ..LogCursor::default()
        })
    };
    let mut offset = request.cursor.map_or(0, |cursor| cursor.segment);
    let mut lines = Vec::new();
    if offset < size {
        let pattern = fleet_logs::pattern(&request.grep).map_err(|error| error.to_string())?;
        let mut reader = api.build_log(id.clone(), offset);
        let read = timeout(READ_TIMEOUT, reader.next(&state)).await;
        let read = read.map_err(|_| "reading its log timed out")?;
        if read.is_empty() && offset == 0 {
            return Err("cannot read its log".to_owned());
        }
        offset = read.last().map_or(size, |last| last.end);
        lines.extend(read.into_iter().map(|line| StoredLogLine {
            time_us: line.at * 1_000,
            text: line.text.into(),
            cursor: cursor(line.end),
            release_name: build.name.clone(),
            group: GROUP.to_owned(),
            ..StoredLogLine::default()
        }));
        lines.retain(|line| {
            line.time_us >= request.since_us
                && (request.until_us == 0 || line.time_us < request.until_us)
                && pattern.is_match(&line.text)
        });
    }
    Ok(LogPage {
        lines,
        cursor: cursor(offset),
        at_end: offset >= size,
        ..LogPage::default()
    })
}
