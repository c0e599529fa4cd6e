//! Creates clones of environments, and moves them through their phases.
//!
//! A clone waits until its snapshots are complete, restores them, and runs SQL scripts on the data.

mod scripts;

use std::sync::Arc;

use super::{
    Code, Detail, EnvironmentOptions, Rejection,
    checks::{invalid, refuse_if_cloning, refuse_if_destroying},
    environment, release, restore, settings, snapshot,
    status::{edit_environment, touch},
    system_actor,
};
use crate::{
    State,
    app::environment::Environment,
    cluster::event,
    data::{
        cloning::{ClonePhase, Cloning},
        restore::{Item, Purpose},
        snapshot::{Filter, Snapshot, SourceKind, Status},
    },
    ids::{EnvironmentKey, EnvironmentName, SnapshotId},
    rules::{
        archives,
        cloning::{Inheritance, NewClone, Transition, transition},
        restores,
    },
    state::replay::Old,
};

/// It bounds a chain of clones of clones.
const MAX_SOURCES: usize = 8;

pub(super) fn create(
    state: &mut State,
    new: &NewClone,
    options: &EnvironmentOptions,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    let key = EnvironmentKey {
        app: new.app.clone(),
        name: EnvironmentName::parse(&new.name).map_err(invalid)?,
    };
    let source = new.origin.settings(state, &key.app)?.cloned();
    if let Some(source) = &source {
        refuse_if_cloning(source)?;
    }
    environment::add(state, &new.app, &new.name, actor)?;
    if let Some(source) = &source {
        inherit(state, &key, source, actor)?;
    }
    environment::apply_options(state, &key, options, actor)?;

    let (items, own_snapshot) = select_data(state, new, source.as_ref(), actor)?;
    let scripts = scripts::select(state, new, &items)?;
    if items.is_empty() {
        return Ok(Detail::Done);
    }
    let cloning = Cloning {
        own_snapshot,
        phase: ClonePhase::Waiting { items, scripts },
    };
    set_cloning(state, &key, Some(cloning));
    Ok(Detail::Done)
}

/// Copies the settings, and creates a release with the build and the variables of the source.
fn inherit(
    state: &mut State,
    key: &EnvironmentKey,
    source: &Environment,
    actor: &Arc<str>,
) -> Result<(), Rejection> {
    let inheritance = Inheritance::of(state, source);
    let (mut copied, variables) = (inheritance.settings(&key.name), inheritance.variables());
    let build = inheritance.build.map(|build| build.id.clone());
    if !state.replays(Old::DETACHED_CLONES) {
        // The oldest ones stay, because other apps are most likely to have their names.
        let excess = copied.copied_from.len().saturating_sub(MAX_SOURCES - 1);
        copied
            .copied_from
            .splice(..excess, [source.key.name.clone()]);
    }
    let environment = edit_environment(state, key)?;
    environment.settings = copied;
    environment.masked_variables = source.masked_variables.clone();
    // The build may still use these names.
    environment.former_names = source.former_names.clone();
    let name = &source.key.name;
    if build.is_some() || !variables.is_empty() {
        release::create(
            state,
            key,
            build,
            variables,
            format!("clone of {name}"),
            actor,
        );
    }
    let message = format!("settings and variables copied from {name}");
    let event = event::environment::settings_copied(name, message);
    settings::record(state, key, event, actor);
    Ok(())
}

/// Returns the parts of snapshots to restore, and the id of the new snapshot if one was started for
/// this clone.
fn select_data(
    state: &mut State,
    NewClone { app, origin, .. }: &NewClone,
    source: Option<&Environment>,
    actor: &Arc<str>,
) -> Result<(Vec<Item>, Option<SnapshotId>), Rejection> {
    let filter_by_kind = |kind| Filter {
        kind: Some(kind),
        names: Vec::new(),
    };
    let mut filter = match origin.no_volumes || origin.volume_snapshot.is_some() {
        true => filter_by_kind(SourceKind::Resource),
        false => Filter::default(),
    };
    let (mut items, mut own_snapshot) = (Vec::new(), None);
    if let Some(name) = &origin.snapshot {
        items = parts(state.snapshot_named(app, name)?, &filter)?;
    } else if let Some(source) = source.filter(|_| origin.takes_snapshot()) {
        if let Some(moment) = origin.at {
            items = archives::items(state, &source.key, &filter, moment)?;
            filter.names.extend(
                archives::other_sources(state, &source.key, &items)
                    .into_iter()
                    .map(|it| it.name),
            );
        }
        if items.is_empty() || !filter.names.is_empty() {
            own_snapshot = begin_snapshot(state, source, &filter, actor)?;
        }
        if let Some(snapshot) = own_snapshot.and_then(|id| state.snapshots.get(&id)) {
            // A volume can have the name of a resource.
            let mut others = parts(snapshot, &filter)?;
            others.retain(|other| items.iter().all(|it| it.source != other.source));
            items.extend(others);
        }
    }
    if let Some(name) = &origin.volume_snapshot {
        items.extend(parts(
            state.snapshot_named(app, name)?,
            &filter_by_kind(SourceKind::Volume),
        )?);
    }
    Ok((items, own_snapshot))
}

/// Returns `None` if the source has no matching data.
fn begin_snapshot(
    state: &mut State,
    source: &Environment,
    filter: &Filter,
    actor: &Arc<str>,
) -> Result<Option<SnapshotId>, Rejection> {
    refuse_if_destroying(source)?;
    let mut data = state.snapshot_sources(&source.key);
    data.retain(|data| filter.matches(&data.name));
    if let Some(outage) = data.iter().find_map(|data| state.source_outage(data)) {
        let message = format!("the data of {} cannot be copied: {outage}", source.key.name);
        return Err(Rejection::new(Code::NoData, message)
            .hint("use an earlier snapshot: add --snapshot SNAPSHOT"));
    }
    if data.is_empty() {
        return Ok(None);
    }
    snapshot::create(state, &source.key, None, filter, actor).map(Some)
}

/// Returns the matching parts of a snapshot that is available or will be.
fn parts(snapshot: &Snapshot, filter: &Filter) -> Result<Vec<Item>, Rejection> {
    let items = match snapshot.status {
        Status::Creating(_) => restores::matching(snapshot, filter),
        _ => restores::of_snapshot(snapshot, filter)?,
    };
    if items.is_empty() {
        let what = filter.kind.map_or("data", |kind| kind.as_str());
        let message = format!("snapshot {} contains no {what}", snapshot.name);
        return Err(Rejection::new(Code::NoData, message));
    }
    Ok(items)
}

/// Moves a clone to its next phase. The leader proposes this when the current phase has ended.
pub(super) fn advance(state: &mut State, key: &EnvironmentKey) -> Result<Detail, Rejection> {
    let environment = state.environments.get(key);
    let next_transition =
        environment.and_then(|e| Some((transition(state, e)?, e.cloning.clone()?)));
    let (next_transition, cloning) =
        next_transition.ok_or_else(|| Rejection::stale(format_args!("environment {key}")))?;
    let (actor, name) = (system_actor(), &key.name);
    match next_transition {
        Transition::Restore(items, scripts) => {
            restore::begin(state, key, Purpose::Clone, items, scripts, &actor)?;
            let phase = ClonePhase::Restoring;
            set_cloning(state, key, Some(Cloning { phase, ..cloning }));
        }
        Transition::Complete => {
            restore::delete_clone_snapshot(state, key);
            set_cloning(state, key, None);
            // A restore record implies that the writes since the snapshot were lost, but a new
            // clone has had none.
            snapshot::lifecycle::history(state, key).restored.clear();
            // Its data is a copy already, and can be large.
            snapshot::lifecycle::skip_initial(state, key, |_| true);
            let event = event::environment::cloned(format!("environment {name} has its data"));
            settings::record(state, key, event, &actor);
        }
        Transition::Fail(reason) => {
            restore::delete_clone_snapshot(state, key);
            // A failed clone has no data, so the user must be able to destroy it.
            settings::change(state, key, |settings| settings.protected = false)?;
            let message = format!("environment {name} is FAILED");
            let event = event::environment::clone_failed(&reason, message);
            settings::record(state, key, event, &actor);
            let failed = Cloning {
                own_snapshot: None,
                phase: ClonePhase::Failed { reason },
            };
            set_cloning(state, key, Some(failed));
        }
    }
    Ok(Detail::Done)
}

pub(super) fn set_cloning(state: &mut State, key: &EnvironmentKey, cloning: Option<Cloning>) {
    if let Some(environment) = state.environments.get_mut(key) {
        environment.cloning = cloning;
    }
    touch(state, key);
}
