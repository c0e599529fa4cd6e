//! Chooses the parts of snapshots that a restore loads.

use std::collections::BTreeSet;

use fleet_wire::Wire;

use crate::{
    Rejection, Remedy, State, Time,
    data::{
        resource::archive::Moment,
        restore::{Input, Item},
        snapshot::{Filter, Snapshot, Source, SourceName, Status},
    },
    ids::{EnvironmentKey, NodeId, SnapshotName},
    rejection::Code,
    rules::{archives, conversion, coverage::Saved, newest, reference},
    state::replay::Old,
};

/// What a user wants to restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct Selection {
    /// `None`: the [newest] source of lost data, and the last good snapshot of other data.
    #[wire(1)]
    pub snapshot: Option<SnapshotName>,
    #[wire(2)]
    pub filter: Filter,
    /// Only resources and volumes whose node is lost or was removed.
    #[wire(3)]
    pub lost: bool,
    /// Restore PostgreSQL from its archive, instead of a snapshot.
    #[wire(20)]
    pub at: Option<Moment>,
}

/// Returns the items that replace the data of an environment.
///
/// # Errors
/// If nothing matches, or the restore is not allowed now.
pub fn replacing(
    state: &State,
    key: &EnvironmentKey,
    selection: &Selection,
) -> Result<Vec<Item>, Rejection> {
    let environment = reference::environment(state, key)?;
    let (app, name, filter) = (&key.app, &key.name, &selection.filter);
    let sources = state.snapshot_sources(key);
    let is_lost = |source: &&Source| state.source_outage(source).is_some();
    let lost: Vec<_> = sources.iter().filter(is_lost).map(|s| &s.name).collect();
    if selection.lost && lost.is_empty() {
        let message = format!("no resource or volume of {name} is on a lost node");
        return Err(Rejection::new(Code::NoData, message));
    }
    let mut items = match (&selection.snapshot, selection.at) {
        (_, Some(moment)) => archives::items(state, key, filter, moment)?,
        (Some(snapshot), None) => {
            of_snapshot(state.snapshot_named(app, snapshot.as_str())?, filter)?
        }
        (None, None) => default_items(state, key, filter)?,
    };
    items.retain(|item| !selection.lost || lost.contains(&&item.source));
    let is_missing = |name: &&String| !items.iter().any(|item| item.source.name == **name);
    let missing = filter.names.iter().find(is_missing);
    if items.is_empty() || missing.is_some() {
        let what = missing.map_or("the selected resources and volumes", String::as_str);
        let message = match &selection.snapshot {
            Some(snapshot) => format!("snapshot {snapshot} has no data of {what}"),
            None => format!("environment {name} has no snapshot of {what}"),
        };
        let hint = format!("list the snapshots: fleet snapshot list -a {app}");
        return Err(Rejection::new(Code::NoData, message).hint(hint));
    }
    for item in &mut items {
        let current = state.current_source(key, &item.source);
        if current != item.source {
            let (old, new) = (&item.source, &current.name);
            let message = format!("the snapshot has {old}, which {name} has renamed to {new}");
            let hint = "select the other data with --only, or rename it back for the restore";
            return Err(Rejection::new(Code::InvalidName, message).hint(hint));
        }
        item.only_if_lost = selection.lost || environment.settings.protected;
        let exists = sources.iter().any(|source| source.name == item.source);
        if environment.settings.protected && exists && !lost.contains(&&item.source) {
            let source = &item.source;
            let message = format!("environment {name} is protected, and {source} is not lost");
            let advice = "restore only what is lost with --lost, or first";
            let unprotect = Remedy::Unprotect(key.clone());
            return Err(Rejection::new(Code::Protected, message).remedy(advice, unprotect));
        }
        check_type(state, key, item)?;
    }
    Ok(items)
}

/// Checks that a restore of the newest data leaves out nothing that is coming from the bucket.
///
/// # Errors
/// If lost data would stay lost, or get an older snapshot.
pub fn check_nothing_is_returning(
    state: &State,
    key: &EnvironmentKey,
    selection: &Selection,
) -> Result<(), Rejection> {
    if selection.snapshot.is_some() || selection.at.is_some() {
        return Ok(());
    }
    let sources = state.snapshot_sources(key);
    for Source { name, .. } in sources
        .iter()
        .filter(|it| selection.filter.matches(&it.name) && state.source_outage(it).is_some())
    {
        let Some(snapshot) = newest::returning_snapshot(state, key, name) else {
            continue;
        };
        if Saved::of(snapshot, name).map(|it| it.taken)
            > newest::of(state, key, name).map(|it| it.until)
        {
            let message = format!(
                "the newest data of {name} is in snapshot {}, which is not back from the bucket yet",
                snapshot.name
            );
            return Err(Rejection::new(Code::NotReady, message).hint(format!(
                "repeat this when `fleet snapshot list {}` shows it as available; if the bucket lacks it, name an \
                 older snapshot, or select the other data with --only",
                key.flags()
            )));
        }
    }
    Ok(())
}

/// Returns a warning if selected data stays lost, because the chosen snapshots do not contain it.
#[must_use]
pub fn unrestorable_data_warning(
    state: &State,
    key: &EnvironmentKey,
    selection: &Selection,
) -> Option<String> {
    let items = replacing(state, key, selection).ok()?;
    let stays_lost = |source: &Source| {
        selection.filter.matches(&source.name)
            && state.source_outage(source).is_some()
            && items.iter().all(|item| item.source != source.name)
    };
    let sources = state.snapshot_sources(key).into_iter().filter(stays_lost);
    let names: Vec<_> = sources.map(|source| source.name.to_string()).collect();
    (!names.is_empty()).then(|| format!("lost, and not in the snapshot: {}", names.join(", ")))
}

/// Returns the members of the cluster that have data which a restore replaces.
#[must_use]
pub fn replaced_nodes(
    state: &State,
    key: &EnvironmentKey,
    selection: &Selection,
) -> BTreeSet<NodeId> {
    let items = replacing(state, key, selection).unwrap_or_default();
    let sources = state.snapshot_sources(key).into_iter();
    let replaced = sources.filter(|source| items.iter().any(|item| item.source == source.name));
    let nodes = replaced.map(|source| source.node);
    nodes.filter(|id| state.nodes.contains_key(id)).collect()
}

/// Returns a warning for each lost node whose data a restore replaces. A node that is only cut off
/// still serves the clients that reach it. Also warns if a newer copy of that data exists.
#[must_use]
pub fn lost_node_warnings(
    state: &State,
    key: &EnvironmentKey,
    selection: &Selection,
    now: Time,
) -> Vec<String> {
    let warning = |id| {
        let (node, expected) = (state.nodes.get(&id)?, state.expected_back(id)?);
        let (name, lost_for) = (&node.name, now.since(node.lease_since).rounded());
        let patience = match now < expected {
            true => format!("; it has been lost for only {lost_for}, and may be rebooting"),
            false => String::new(),
        };
        Some(format!(
            "switch node {name} off first: if it is only cut off, it still accepts writes; all its \
             later writes are kept when it returns, but are not merged{patience}"
        ))
    };
    let nodes = replaced_nodes(state, key, selection);
    let items = replacing(state, key, selection).unwrap_or_default();
    let newer = items
        .iter()
        .filter_map(|item| newer_data_warning(state, key, item));
    nodes
        .into_iter()
        .filter_map(warning)
        .chain(newer)
        .chain(archives::warnings(state, key, &items))
        .collect()
}

fn newer_data_warning(state: &State, key: &EnvironmentKey, item: &Item) -> Option<String> {
    let source = Some(&item.source).filter(|it| state.is_data_lost(key, it))?;
    if state.has_found_copy(key, source) {
        return Some(format!(
            "data of {source} was found, and may be newer: see `fleet kept`"
        ));
    }
    let newest = newest::of(state, key, source)?;
    let is_used = newest
        .item(source.clone())
        .is_some_and(|it| it.input == item.input);
    (!is_used).then(|| format!("for newer data of {source}, {}", newest.advice(key, source)))
}

/// Returns a warning if a restore would load data from an initial snapshot. The user may take that
/// snapshot for a backup of the data, but it was taken before there was any.
#[must_use]
pub fn initial_snapshot_warning(
    state: &State,
    key: &EnvironmentKey,
    selection: &Selection,
    now: Time,
) -> Option<String> {
    let describe = |item: &Item| {
        let saved = Saved::of(state.snapshots.get(&item.snapshot()?)?, &item.source)?;
        let age = now.since(saved.taken).rounded();
        saved
            .initial
            .then(|| format!("{} ({age} ago)", item.source))
    };
    let items = replacing(state, key, selection).ok()?;
    let names: Vec<_> = items.iter().filter_map(describe).collect();
    (!names.is_empty()).then(|| {
        format!(
            "probably EMPTY, because the snapshot is from its first deploy: {}",
            names.join(", ")
        )
    })
}

/// Returns an item for each matching resource and volume that has a source.
fn default_items(
    state: &State,
    key: &EnvironmentKey,
    filter: &Filter,
) -> Result<Vec<Item>, Rejection> {
    let mut items = Vec::new();
    for source in state.snapshot_sources(key) {
        let is_lost = state.source_outage(&source).is_some();
        let name = source.name;
        if !filter.matches(&name) {
            continue;
        }
        if !is_lost || state.replays(Old::RESTORES_ONLY_SNAPSHOTS) {
            items.extend(
                state
                    .last_good_snapshot(key, &name)
                    .map(|it| item(it, name)),
            );
        } else if let Some(newest) = newest::of(state, key, &name) {
            let item = newest.item(name.clone()).ok_or_else(|| {
                let message = format!("{name} has newer data than a restore would load");
                Rejection::new(Code::InUse, message).hint(format!(
                    "first {}; for older data, name a snapshot",
                    newest.advice(key, &name)
                ))
            })?;
            archives::check_architecture(state, &item)?;
            items.push(item);
        }
    }
    Ok(items)
}

/// Returns the matching parts of a snapshot.
///
/// # Errors
/// If the snapshot cannot be restored.
pub fn of_snapshot(snapshot: &Snapshot, filter: &Filter) -> Result<Vec<Item>, Rejection> {
    let name = &snapshot.name;
    let message = match &snapshot.status {
        _ if snapshot.is_usable() => return Ok(matching(snapshot, filter)),
        Status::Creating(_) => format!("snapshot {name} is not available yet"),
        Status::Failed { reason } => format!("snapshot {name} failed: {reason}"),
        Status::Available(_) => format!("no copy of snapshot {name} is left"),
    };
    Err(Rejection::new(Code::NoData, message))
}

/// Like [`of_snapshot`], for a snapshot in any status.
pub(crate) fn matching(snapshot: &Snapshot, filter: &Filter) -> Vec<Item> {
    let names = snapshot.parts.iter().map(|part| part.source.name.clone());
    let names = names.filter(|name| filter.matches(name));
    names.map(|name| item(snapshot, name)).collect()
}

fn item(snapshot: &Snapshot, source: SourceName) -> Item {
    Item::new(Input::Snapshot(snapshot.id), source)
}

/// Returns why a loaded item must not replace the present data. While it was loading, a node can
/// have returned, or a deploy can have created a resource.
pub(crate) fn conflict(state: &State, key: &EnvironmentKey, item: &Item) -> Option<String> {
    if let Input::Conversion(conversion) = &item.input {
        let has_changed = !state.volumes.contains_key(&conversion.volume) || state.is_rolling(key);
        return has_changed.then(|| {
            "the volume has moved or a rollout has begun during the conversion; run it again"
                .to_owned()
        });
    }
    if let Input::Upgrade(upgrade) = &item.input
        && state
            .source_resource(key, &item.source)
            .is_none_or(|it| it.primary.volume != Some(upgrade.volume))
    {
        return Some(format!(
            "{} has failed over or was replaced during its upgrade; run it again",
            item.source
        ));
    }
    let is_live =
        |source: &Source| source.name == item.source && state.source_outage(source).is_none();
    if item.only_if_lost && state.snapshot_sources(key).iter().any(is_live) {
        return Some(format!(
            "{} is available again and may have newer data; to restore what is still lost: \
             fleet snapshot restore --lost",
            item.source
        ));
    }
    Some(check_type(state, key, item).err()?.message)
}

/// Refuses to load a part into a resource that could not read it.
fn check_type(state: &State, key: &EnvironmentKey, item: &Item) -> Result<(), Rejection> {
    let stored = state.part_of(item);
    let stored = stored
        .and_then(|part| part.source.content.definition())
        .or(item.definition());
    let current = state.source_resource(key, &item.source);
    if let Some(other) = conversion::counterpart(state, key, &item.source, stored) {
        let message = format!(
            "the snapshot has {}, but that data is {other} in {}",
            item.source, key.name
        );
        let remedy = match stored {
            Some(_) => "first run fleet resources convert",
            None => "open it with `fleet env create NAME --snapshot S`",
        };
        return Err(Rejection::new(Code::InvalidValue, message)
            .hint(format!("{remedy}, or select the other data with --only")));
    }
    let (Some(stored), Some(current)) = (stored, current.map(|r| &r.definition)) else {
        return Ok(());
    };
    let has_database = stored.own_database() == current.own_database();
    if stored.kind == current.kind
        && stored.engine() == current.engine()
        && !current.cache
        && has_database
    {
        return Ok(());
    }
    let (source, old, new) = (&item.source, &stored.kind, &current.kind);
    let message = match old == new {
        true if current.cache => format!("{source} is a cache now"),
        true if !has_database => format!("{source} uses another database than in the snapshot"),
        true => format!("{source} has another image than in the snapshot"),
        false => format!("{source} has type {new}, but type {old} in the snapshot"),
    };
    let hint = "restore the snapshot into a new environment: fleet env create NAME --snapshot S";
    Err(Rejection::new(Code::InvalidValue, message).hint(hint))
}
