//! Creates the temporary resources and volumes of restores, and later discards them or makes them
//! the environment's data. The data is either a dump, which is loaded into a temporary resource, or
//! an archive of files.

use super::node;
use crate::{
    State,
    cluster::event,
    command::{resource, snapshot::lifecycle, volume},
    data::kept::Reason,
    data::restore::{Input, Item, Purpose, Restore, Stage},
    data::snapshot::{Content, RestoreRecord, Source},
    data::{
        resource::{Definition, Password, ResourceKey},
        volume::Kind,
    },
    ids::{EnvironmentKey, NodeId, ResourceName},
    state::replay::Old,
};

/// Creates the temporary resource or volume that an item is loaded into.
pub(super) fn prepare(state: &mut State, restore: &Restore, item: &Item) -> Result<Stage, String> {
    let key = &restore.environment;
    let replaces = restore.purpose.keeps_data();
    if let Some(definition) = item.definition() {
        let current = state
            .source_resource(key, &item.source)
            .filter(|_| replaces);
        let usable = current
            .map(|it| &it.definition)
            .filter(|it| it.can_open_data_of(definition));
        // The dump of a service has its password.
        let password = match &item.input {
            Input::Conversion(_) => definition.fixed_password(),
            _ => None,
        };
        let password = password.or(current.map(|it| &it.password));
        let stored = (
            usable.unwrap_or(definition).clone(),
            password.cloned().unwrap_or_default(),
        );
        let data = match &item.input {
            Input::Conversion(conversion) => state.volumes.get(&conversion.volume),
            _ => current.and_then(|it| it.data(state)),
        };
        let size_bytes = data.and_then(|it| it.size_for_copy());
        let can_load = |id: &NodeId| item.replay().is_none_or(|it| it.runs_on(&state.nodes[id]));
        let node = node::current(state, key, &item.source).filter(|it| replaces && can_load(it));
        return add_instance(state, restore, stored, size_bytes, node);
    }
    let part = state.part_of(item).ok_or("the snapshot was destroyed")?;
    let source = part.source.clone();
    let current_node = node::current(state, key, &source.name).filter(|_| replaces);
    // A verification uses a plain directory, so that it takes only the space of the data.
    let size_bytes = size(state, key, &source).filter(|_| replaces);
    let Content::Dump(definition) = source.content.clone() else {
        let node = current_node.or_else(|| node::choose(state, key, &source));
        let node = node.ok_or_else(|| format!("no node can store {}", source.name))?;
        let volume = state.create_volume(key, &source.name.name, Kind::Temporary);
        state.request_size(volume, size_bytes);
        state.bind_volume(volume, node);
        return Ok(Stage::LoadingFiles(volume));
    };
    // The data must have the version and the password that the resource has now.
    let current = state
        .source_resource(key, &source.name)
        .filter(|_| replaces);
    let current = current.map(|r| (r.definition.clone(), r.password.clone()));
    let stored = current.unwrap_or((definition, Password::default()));
    add_instance(state, restore, stored, size_bytes, current_node)
}

fn add_instance(
    state: &mut State,
    restore: &Restore,
    (definition, password): (Definition, Password),
    size_bytes: Option<u64>,
    node: Option<NodeId>,
) -> Result<Stage, String> {
    let key = &restore.environment;
    let name = ResourceName::parse(&format!("restore-{}", restore.id));
    let temporary = ResourceKey::new(key, name.map_err(|error| error.to_string())?);
    if state.resources.contains_key(&temporary) {
        return Err(format!("resource {} already exists", temporary.name));
    }
    let instance = resource::create(state, temporary.clone(), definition);
    instance.temporary = true;
    if instance.needs_password() {
        instance.password = password;
    }
    if let Some(volume) = instance.primary.volume {
        state.request_size(volume, size_bytes);
        if let Some(node) = node {
            state.bind_volume(volume, node);
        }
    }
    Ok(Stage::LoadingDump(temporary.name))
}

/// Returns the size for the restored copy of `source`: that of the volume which it replaces, or of
/// the one in the snapshot if that was larger.
fn size(state: &State, key: &EnvironmentKey, source: &Source) -> Option<u64> {
    let current = match source.content {
        Content::VolumeFiles(_) => state.named_volume(key, &source.name.name),
        _ => (state.source_resource(key, &source.name)).and_then(|resource| resource.data(state)),
    };
    match current {
        Some(volume) => Some(volume.size_for_copy()?.max(source.size_bytes.unwrap_or(0))),
        None => source.size_bytes,
    }
}

/// Keeps the volume of an item that has been loaded, and removes its temporary resource.
pub(super) fn keep(state: &mut State, key: &EnvironmentKey, item: &Item) -> Stage {
    match &item.stage {
        Stage::LoadingFiles(volume) => Stage::Loaded {
            volume: *volume,
            resource: match state.part_of(item).map(|part| part.source.content.clone()) {
                Some(Content::ResourceFiles(definition, password)) => Some((definition, password)),
                _ => None,
            },
        },
        Stage::LoadingDump(name) => {
            let temporary = ResourceKey::new(key, name.clone());
            let loaded = state.resources.get_mut(&temporary).and_then(|instance| {
                let resource = (instance.definition.clone(), instance.password.clone());
                Some((instance.primary.volume.take()?, Some(resource)))
            });
            resource::remove(state, &temporary, Reason::Destroyed);
            let Some((volume, resource)) = loaded else {
                return Stage::Waiting;
            };
            if let Some(volume) = state.volumes.get_mut(&volume) {
                (volume.kind, volume.name) = (Kind::Temporary, item.source.name.clone());
            }
            Stage::Loaded { volume, resource }
        }
        other => other.clone(),
    }
}

pub(super) fn discard(state: &mut State, key: &EnvironmentKey, stage: &Stage) {
    match stage {
        Stage::LoadingDump(name) => {
            let temporary = ResourceKey::new(key, name.clone());
            resource::remove(state, &temporary, Reason::Destroyed);
        }
        Stage::LoadingFiles(volume) | Stage::Loaded { volume, .. } => state.discard_volume(*volume),
        Stage::Waiting | Stage::Done => {}
    }
}

/// Whether a dump was loaded with a password or version that its resource does not have, because a
/// deploy has created or changed the resource since.
pub(super) fn is_outdated(state: &State, key: &EnvironmentKey, item: &Item) -> bool {
    let Stage::Loaded {
        resource: Some((definition, password)),
        ..
    } = &item.stage
    else {
        return false;
    };
    let current = state.source_resource(key, &item.source);
    definition.engine().is_some()
        && current.is_some_and(|current| {
            current.password != *password
                || item.snapshot().is_some() && !current.definition.can_open_data_of(definition)
        })
}

/// Returns the subject of the events about an item, the stem of their verb, and their last words.
pub(super) fn describe(state: &State, item: &Item) -> (String, &'static str, String) {
    let name = item.source.name.clone();
    match &item.input {
        Input::Snapshot(id) => {
            let name = state
                .snapshots
                .get(id)
                .map(|it| it.name.to_string())
                .unwrap_or_default();
            (name.clone(), "restor", format!("from snapshot {name}"))
        }
        Input::Archive(replay) if replay.is_latest => {
            let until = replay.time.utc();
            let origin = match item.is_pending() {
                true => "to the end of its archive".to_owned(),
                false => format!("to the end of its archive, at {until}"),
            };
            (name, "restor", origin)
        }
        Input::Archive(replay) => (name, "restor", format!("to {}", replay.time.utc())),
        Input::Conversion(_) => (name, "convert", "from its service".to_owned()),
        Input::Upgrade(upgrade) => (
            name,
            "upgrad",
            format!("to {}", upgrade.definition.software()),
        ),
    }
}

/// Makes a loaded volume the data of its resource or volume, and keeps the old data.
pub(super) fn adopt(state: &mut State, key: &EnvironmentKey, item: &Item, purpose: Purpose) {
    let Stage::Loaded { volume, resource } = &item.stage else {
        return;
    };
    let part = state.part_of(item).cloned();
    let mut sources = state.snapshot_sources(key).into_iter();
    let replaced = sources.find(|old| old.name == item.source);
    if let Some(Content::VolumeFiles(kind)) = part.as_ref().map(|it| &it.source.content) {
        volume::adopt(state, *volume, *kind, Reason::Replaced);
    } else if let (Some(stored), Ok(name)) = (resource, ResourceName::parse(&item.source.name)) {
        resource::adopt(state, &ResourceKey::new(key, name), *volume, stored);
    }
    if let Input::Conversion(conversion) = &item.input {
        volume::retire(state, conversion.volume);
    }
    crate::command::purge::after_restore(state, key);
    let (name, verb, origin) = describe(state, item);
    let event = event::restore::succeeded(
        &item.source,
        format!("{} is {verb}ed {origin}", item.source),
    );
    state.record_system(key, &name, event);
    // The records below tell the user which writes the restore has lost. A clone has had no writes.
    let taken = match &item.input {
        Input::Archive(replay) => Some(replay.time),
        _ => part.and_then(|it| Some(it.data?.taken)),
    };
    let Some(taken) = taken.filter(|_| purpose != Purpose::Clone) else {
        return;
    };
    let replaced = replaced.and_then(|old| {
        state.kept_volumes.get_mut(&old.volume)?.snapshot_taken = Some(taken);
        Some(old.volume)
    });
    let snapshot = item.snapshot().and_then(|id| state.snapshots.get(&id));
    if snapshot.is_some() || !state.replays(Old::RESTORES_ONLY_SNAPSHOTS) {
        let restored = RestoreRecord {
            snapshot: snapshot.map(|it| it.name.clone()),
            skipped_archive: item.skipped_archive.clone(),
            taken,
            at: state.now,
            volume: *volume,
            replaced,
        };
        lifecycle::history(state, key)
            .restored
            .insert(item.source.clone(), restored);
    }
}

/// Lets a server admit clients again when its upgrade or conversion has ended.
pub(super) fn unseal(state: &mut State, key: &EnvironmentKey, item: &Item) {
    if let Input::Conversion(conversion) = &item.input
        && conversion.sealed_from.is_some()
    {
        resource::stop_service(state, key, conversion, "its conversion has ended");
    }
    let resource = state
        .source_resource(key, &item.source)
        .filter(|it| it.is_sealed && matches!(item.input, Input::Upgrade(_)));
    if let Some(key) = resource.map(|it| it.key.clone())
        && let Some(resource) = state.resources.get_mut(&key)
    {
        resource.is_sealed = false;
        resource::stop(state, &key, "its upgrade has ended");
    }
}
