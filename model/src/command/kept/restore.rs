//! Brings back kept volumes and snapshots.

use std::{collections::BTreeSet, sync::Arc};

use crate::{
    Rejection, Remedy, State,
    cluster::event,
    command::checks::{
        invalid, refuse_if_cloning, refuse_if_deleting, refuse_if_protected, refuse_if_rolling,
        writable_environment,
    },
    command::{app, data_use, environment, mounts, resource, snapshot::lifecycle, volume},
    data::kept::{Kept, KeptVolume, Reason},
    data::resource::{Definition, Password, ResourceKey},
    data::snapshot::{Snapshot, SourceName, Trigger},
    data::volume::{Kind, MAX_VOLUMES, Volume},
    ids::{EnvironmentKey, EnvironmentName, ResourceName, SnapshotName},
    rejection::Code,
    rules::conversion,
    state::replay::Old,
};

pub(super) fn restore(
    state: &mut State,
    ids: &BTreeSet<u64>,
    to: Option<&EnvironmentName>,
    actor: &Arc<str>,
) -> Result<(), Rejection> {
    let before = state.clone();
    let mut targets = BTreeSet::new();
    for id in ids {
        let kept = before.kept_with_id(*id)?;
        let mut key = kept.environment().clone();
        let message = match kept {
            Kept::Snapshot(snapshot) if to.is_some() => {
                return Err(snapshot_has_no_target(snapshot));
            }
            Kept::Snapshot(snapshot) => {
                let name = restore_snapshot(state, snapshot.clone())?;
                format!("{kept} is back as {name}")
            }
            Kept::Volume(KeptVolume { layer: Some(_), .. }) => {
                let message = format!("{id} has the files of a container, and is no volume");
                return Err(Rejection::new(Code::InvalidValue, message).hint(format!(
                    "download them with fleet cp --kept {id} PATH DIRECTORY, and upload them with fleet cp"
                )));
            }
            Kept::Volume(volume) => {
                key.name = to.unwrap_or(&key.name).clone();
                let node = volume.volume.node;
                let node = node.filter(|_| volume.volume.kind == Kind::PerNode);
                if !targets.insert((key.clone(), volume.source(), node)) {
                    let message = format!("two of the ids are data of {kept}");
                    return Err(Rejection::new(Code::InvalidValue, message).hint("name only one"));
                }
                restore_volume(state, volume, &key, actor)?;
                format!("{kept} has the kept data with the id {id} again")
            }
        };
        let event = event::kept::restored(id, message);
        state.record(actor, Some(&key), kept.name(), event);
    }
    // Only now, because the volumes of one service can be brought back together.
    (targets.iter()).try_for_each(|(key, source, _)| check_services(state, key, &source.name))
}

fn snapshot_has_no_target(snapshot: &Snapshot) -> Rejection {
    let Snapshot { id, name, .. } = snapshot;
    let message = format!("{id} is snapshot {name}, which cannot go to another environment");
    Rejection::new(Code::InvalidValue, message).hint(format!(
        "bring it back without --to, and then: fleet env create NAME --snapshot {name}"
    ))
}

/// Returns the name of the snapshot, which has its id appended if the old one is taken.
fn restore_snapshot(state: &mut State, mut snapshot: Snapshot) -> Result<SnapshotName, Rejection> {
    let app = &snapshot.environment.app;
    lifecycle::refuse_if_too_many(state, app)?;
    let (old, mut number) = (snapshot.name.clone(), snapshot.id.0);
    while state.snapshot_named(app, snapshot.name.as_str()).is_ok() {
        let name = format!("{:.42}-{number}", old.as_str());
        snapshot.name = SnapshotName::parse(&name).map_err(invalid)?;
        number += 1;
    }
    // The schedule, or the end of its environment, would otherwise delete it again.
    (snapshot.trigger, snapshot.kept_until) = (Trigger::Manual, None);
    let name = snapshot.name.clone();
    state.snapshots.insert(snapshot.id, snapshot);
    Ok(name)
}

fn restore_volume(
    state: &mut State,
    kept: &KeptVolume,
    key: &EnvironmentKey,
    actor: &Arc<str>,
) -> Result<(), Rejection> {
    // The environment may have renamed its data. The old name must not reappear beside the new one.
    let mut kept = kept.clone();
    kept.volume.name = state.current_source(key, &kept.source()).name;
    let (kept, mut volume) = (&kept, kept.volume.clone());
    let (id, kind) = (volume.id, volume.kind);
    if let Some(outage) = state.volume_outage(&volume) {
        let message = format!("kept {} {outage}", kept.source());
        return Err(Rejection::new(Code::NoData, message).hint("bring the node back first"));
    }
    refuse_if_node_runs_nothing(state, kept)?;
    prepare_environment(state, key, actor)?;
    refuse_if_it_replaces_protected_data(state, kept, key)?;
    keep_counterpart(state, kept, key)?;
    state.kept_volumes.remove(&id);
    (volume.environment, volume.kind) = (key.clone(), Kind::Temporary);
    state.volumes.insert(id, volume);
    if let Some(stored) = &kept.resource {
        return restore_resource(state, kept, stored, key);
    }
    volume::adopt(state, id, kind, Reason::Replaced);
    let volumes = state.volumes_of(key).filter(|v| v.kind.is_of_services());
    let names: BTreeSet<_> = volumes.map(|volume| &volume.name).collect();
    if names.len() > MAX_VOLUMES {
        let message = format!("environment {key} can have at most {MAX_VOLUMES} volumes");
        return Err(Rejection::new(Code::LimitReached, message).hint(elsewhere(kept)));
    }
    Ok(())
}

/// The users of the data would stop, and could not start again.
fn refuse_if_node_runs_nothing(state: &State, kept: &KeptVolume) -> Result<(), Rejection> {
    let node = kept.volume.node.and_then(|id| state.nodes.get(&id));
    let Some(node) = node.filter(|it| {
        !state.replays(Old::RESTORES_ON_LEAVING_NODES)
            && (it.leaving || it.drain_is_forced(state.now))
    }) else {
        return Ok(());
    };
    let (why, hint) = match node.leaving {
        true => (
            "leaving",
            "join it again when it has left: fleet node join".to_owned(),
        ),
        false => (
            "drained",
            format!("first: fleet node undrain {}", node.name),
        ),
    };
    let message = format!(
        "kept {} is on node {}, which is {why}",
        kept.source(),
        node.name
    );
    Err(Rejection::new(Code::InUse, message).hint(hint))
}

/// The volume of a service undoes its conversion, and the data of the resource repeats that.
fn keep_counterpart(
    state: &mut State,
    kept: &KeptVolume,
    key: &EnvironmentKey,
) -> Result<(), Rejection> {
    let stored = kept.resource.as_ref().map(|(it, _)| it);
    let Some(other) = conversion::counterpart(state, key, &kept.source(), stored) else {
        return Ok(());
    };
    let environment = writable_environment(state, key)?;
    if !state.is_data_lost(key, &other) {
        refuse_if_protected(environment, &format!("have the data of {other} replaced"))?;
    }
    refuse_if_rolling(state, key)?;
    if let Some(resource) = state.source_resource(key, &other).map(|it| it.key.clone()) {
        let is_other = |it: &SourceName| state.current_source(key, it) == other;
        let mut users = data_use::users(state, key).into_iter();
        if let Some((user, _)) = users.find(|(_, names)| names.iter().any(is_other)) {
            let message = format!("{user} declares {other}, which has replaced this volume");
            return Err(Rejection::new(Code::InUse, message).hint(elsewhere(kept)));
        }
        resource::remove(state, &resource, Reason::Replaced);
    } else if let Some(id) = state.named_volume(key, &other.name).map(|it| it.id) {
        volume::retire(state, id);
    }
    Ok(())
}

/// Creates the app and the environment if they do not exist, and checks that they can get data.
fn prepare_environment(
    state: &mut State,
    key: &EnvironmentKey,
    actor: &Arc<str>,
) -> Result<(), Rejection> {
    refuse_if_deleting(state, &key.app)?;
    if !state.apps.contains_key(&key.app) {
        app::create(state, key.app.as_str(), actor)?;
    }
    if !state.environments.contains_key(key) {
        environment::add(state, &key.app, key.name.as_str(), actor)?;
    }
    refuse_if_cloning(writable_environment(state, key)?)?;
    if state.last_restore(key).is_some_and(|r| r.is_running()) {
        let message = format!("a restore is in progress in environment {}", key.name);
        let cancel = Remedy::CancelRestore(key.clone());
        return Err(
            Rejection::new(Code::InUse, message).remedy("wait for it, or cancel it", cancel)
        );
    }
    Ok(())
}

/// As for a snapshot, a protected environment accepts only data that it lacks or has lost.
fn refuse_if_it_replaces_protected_data(
    state: &State,
    kept: &KeptVolume,
    key: &EnvironmentKey,
) -> Result<(), Rejection> {
    let is_replaced = |volume: &&Volume| {
        volume.name == kept.volume.name
            && (volume.kind == Kind::Resource) == kept.resource.is_some()
            && (volume.kind != Kind::PerNode || volume.node == kept.volume.node)
    };
    let mut replaced = state.volumes_of(key).filter(is_replaced);
    if !replaced.any(|volume| volume.node.is_some() && state.volume_outage(volume).is_none()) {
        return Ok(());
    }
    let what = format!("have the data of {} replaced", kept.source());
    refuse_if_protected(writable_environment(state, key)?, &what).map_err(|rejection| {
        let advice = format!("{}; or first", elsewhere(kept));
        rejection.remedy(&advice, Remedy::Unprotect(key.clone()))
    })
}

fn restore_resource(
    state: &mut State,
    kept: &KeptVolume,
    stored: &(Definition, Password),
    environment: &EnvironmentKey,
) -> Result<(), Rejection> {
    let name = ResourceName::parse(&kept.volume.name).map_err(invalid)?;
    let key = ResourceKey::new(environment, name);
    let stored = &(runnable(state, &key, &stored.0)?, stored.1.clone());
    match state.resources.get(&key).map(|r| &r.definition) {
        None => resource::add(state, key.clone(), stored.0.clone())?,
        Some(current) if current.own_database() != stored.0.own_database() => {
            let message = format!("resource {} uses another database than this data", key.name);
            return Err(Rejection::new(Code::InvalidValue, message).hint(elsewhere(kept)));
        }
        Some(current) if current.can_open_data_of(&stored.0) => {}
        Some(current) if kept.reason == Reason::Upgraded && current.kind == stored.0.kind => {}
        Some(current) => {
            let (name, old, new) = (&key.name, stored.0.software(), current.software());
            let message = format!("resource {name} runs {new}, which cannot open data of {old}");
            return Err(Rejection::new(Code::InvalidValue, message).hint(elsewhere(kept)));
        }
    }
    resource::adopt(state, &key, kept.volume.id, stored);
    Ok(())
}

/// Returns `definition` with a build that has its image. The build of a found volume can be newer than
/// the backup from which the cluster was restored.
fn runnable(
    state: &State,
    key: &ResourceKey,
    definition: &Definition,
) -> Result<Definition, Rejection> {
    let builds = state.builds_newest_first(&key.environment.app).into_iter();
    let mut builds = state
        .builds
        .get(&definition.build)
        .into_iter()
        .chain(builds);
    let image = definition.image.as_ref();
    if let Some(build) =
        builds.find(|it| image.is_none_or(|image| it.pulled_image(image).is_some()))
    {
        let build = build.id.clone();
        return Ok(Definition {
            build,
            ..definition.clone()
        });
    }
    let current = state
        .resources
        .get(key)
        .map(|resource| &resource.definition);
    let current = current.filter(|current| current.can_open_data_of(definition));
    current.cloned().ok_or_else(|| {
        let (software, name) = (definition.software(), &key.name);
        let message = format!("no build of the app has {software}, which wrote this data");
        let hint = format!("first deploy or build a manifest with the resource {name}");
        Rejection::new(Code::BuildNotAvailable, message).hint(hint)
    })
}

/// Rejects a volume that leaves a service with volumes on two nodes, where it could not run.
fn check_services(state: &State, key: &EnvironmentKey, volume: &str) -> Result<(), Rejection> {
    let services = state.loaded_in(key).flat_map(|(_, l)| &l.manifest.services);
    for (name, service) in services.filter(|(_, service)| state.mounts_volume(key, service, volume))
    {
        mounts::refuse_if_volumes_on_different_nodes(state, key, name, service).map_err(
            |error| {
                error.hint(
                "name the kept volumes of the service in one command, or use another environment: \
                 add --to rescue",
            )
            },
        )?;
    }
    Ok(())
}

fn elsewhere(kept: &KeptVolume) -> String {
    let id = kept.volume.id;
    format!("open it in another environment: fleet kept restore {id} --to rescue")
}
