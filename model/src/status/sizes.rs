//! Tells users about volumes that fill up, and about sizes that are not in force.

use crate::{
    State,
    app::environment::Loaded,
    data::volume::{
        Kind, Volume,
        size::{Growth, Limit, Quantity, Report, Usage, WARNING_PERCENT, roomy},
    },
    ids::EnvironmentKey,
    rules::sizes,
};

/// A volume with less free space is full: PostgreSQL writes its log in files of 16 MiB.
const FULL_BELOW_BYTES: u64 = 32 << 20;

/// Returns a warning for each size in the manifest of a release that is not in force.
#[must_use]
pub fn warnings(state: &State, key: &EnvironmentKey, loaded: &Loaded) -> Vec<String> {
    let warning = |(volume, bytes): (&Volume, Option<u64>)| {
        let declared = Quantity(bytes?);
        let problem = match &volume.size {
            None if volume.kind == Kind::Shared => {
                format!("is not limited to {declared}: it is shared")
            }
            None => format!("is not limited to {declared}: it was created without a limit"),
            Some(size) => match (size.shortfall(), &size.limit) {
                (Some(problem), Limit::Absent { .. }) => {
                    format!("{problem}; a move or a restore can set the limit")
                }
                (Some(problem), _) => problem,
                (None, Limit::Enforced { bytes, .. }) if declared.0 < *bytes => {
                    let kept = Quantity(*bytes);
                    format!("keeps {kept}, not {declared}, because volumes never shrink")
                }
                (None, _) => return None,
            },
        };
        Some(format!("{} {problem}", subject(volume)))
    };
    let declared = sizes::declared(state, key, loaded);
    declared.into_iter().filter_map(warning).collect()
}

/// Describes the volumes of an environment that have a size but no limit.
pub(super) fn unenforced<'a>(
    state: &'a State,
    key: &'a EnvironmentKey,
) -> impl Iterator<Item = String> {
    let volumes = state.volumes_of(key).filter(|v| v.kind != Kind::Temporary);
    volumes.filter_map(|volume| {
        let size = volume
            .size
            .as_ref()
            .filter(|it| it.enforced_bytes().is_none())?;
        Some(format!("{} {}", subject(volume), size.shortfall()?))
    })
}

/// Adds the remedy to the failure of a restore, if a size may have caused it.
pub(super) fn with_remedy(state: &State, key: &EnvironmentKey, failure: &str) -> String {
    let has_sizes = state.volumes_of(key).any(|volume| volume.size.is_some());
    match has_sizes && failure.contains("No space left") {
        true => format!("{failure}; if the data exceeds its size, first run fleet volumes resize"),
        false => failure.to_owned(),
    }
}

/// Describes a lack of space in a volume. `report` is the last one of its node.
pub(super) fn problems<'a>(
    state: &State,
    volume: &'a Volume,
    report: Option<&Report>,
) -> impl Iterator<Item = String> + use<'a> {
    let is_stuck = matches!(
        volume.growth(),
        Some(Growth::Failed { .. } | Growth::AwaitingJobs)
    );
    let stuck = volume.size.as_ref().filter(|_| is_stuck);
    let filling = report.and_then(|it| filling(state, volume, it.limit_bytes, it.usage?));
    let found = [filling, stuck.and_then(|size| size.shortfall())];
    found
        .into_iter()
        .flatten()
        .map(|problem| format!("{} {problem}", subject(volume)))
}

fn filling(state: &State, volume: &Volume, limit: Option<u64>, usage: Usage) -> Option<String> {
    let Usage {
        used_bytes,
        free_bytes,
        percent,
    } = usage;
    let (used, is_tight) = (Quantity(used_bytes), percent >= WARNING_PERCENT);
    if let Some(limit) = limit {
        let is_full = percent >= 100 || percent >= 95 && free_bytes < FULL_BELOW_BYTES;
        let level = match is_full {
            true => "is full".to_owned(),
            false => format!("is {percent} % full"),
        };
        let (size, command) = (Quantity(limit), resize(state, volume, limit * 2));
        return is_tight.then(|| format!("{level} ({size}); grow it: {command}"));
    }
    if let Some(size) = &volume.size
        && used_bytes >= size.bytes / 100 * WARNING_PERCENT
    {
        let (size, command) = (
            Quantity(size.bytes),
            resize(state, volume, roomy(used_bytes)),
        );
        return Some(format!(
            "uses {used} of {size}, which is not enforced; raise it in the manifest, or: {command}"
        ));
    }
    // A small volume is not to blame for a full disk.
    let node = &volume.node_name;
    (is_tight && used_bytes >= free_bytes / 4).then(|| {
        format!("uses {used} without a limit, and the disk of node {node} is {percent} % full")
    })
}

/// Returns the command that gives a volume a size.
fn resize(state: &State, volume: &Volume, bytes: u64) -> String {
    let key @ EnvironmentKey { app, name } = &volume.environment;
    let needs_no_quotes = |c: char| c.is_ascii_alphanumeric() || "/:._-".contains(c);
    let is_plain = volume.name.chars().all(needs_no_quotes) && !volume.name.starts_with('-');
    let reference = match is_plain && sizes::find(state, key, &volume.name).is_ok() {
        true => volume.name.clone(),
        false => volume.id.to_string(),
    };
    let size = Quantity(bytes);
    format!("fleet volumes resize {reference} {size} -a {app} -e {name}")
}

fn subject(volume: &Volume) -> String {
    match volume.kind {
        Kind::Resource => format!("the volume of resource {}", volume.name),
        Kind::Standby => format!("the standby's volume of resource {}", volume.name),
        _ => format!("volume {}", volume.name),
    }
}
