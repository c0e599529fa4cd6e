//! Renames resources and volumes. Their processes keep running, and the old name stays as a former
//! name for the releases that have it in their manifest.

use std::{collections::BTreeSet, sync::Arc};

use fleet_wire::Wire;

use super::{
    Code, Detail, Rejection,
    checks::{invalid, refuse_if_cloning, refuse_if_protected, writable_environment},
    data_use, resource, volume,
};
use crate::{
    State,
    cluster::event,
    data::cloning::ClonePhase,
    data::kept::Reason,
    data::resource::ResourceKey,
    data::restore::Item,
    data::snapshot::{SourceKind, SourceName},
    data::volume::{Kind, SHARED_DIRECTORY},
    ids::{EnvironmentKey, ResourceName},
    maps::update,
    state::replay::Old,
};

/// Above this number, an environment forgets the former names that no release or job is using.
const MAX_FORMER_NAMES: usize = 200;

/// A volume's name can be a service's name and a path of 255 bytes.
const MAX_VOLUME_NAME_BYTES: usize = 320;

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Rename {
    #[wire(1)]
    pub environment: EnvironmentKey,
    #[wire(2)]
    pub from: SourceName,
    #[wire(3)]
    pub to: String,
    /// If `to` exists, its data becomes a kept volume and its users restart. Otherwise that is an
    /// error.
    #[wire(4)]
    pub replace: bool,
}

pub(super) fn apply(
    state: &mut State,
    rename: &Rename,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    let (key, from) = (&rename.environment, &rename.from);
    let to = &SourceName::new(from.kind, &rename.to);
    let environment = writable_environment(state, key)?;
    refuse_if_cloning(environment)?;
    check_names(state, key, from, to)?;
    refuse_if_copying(state, key)?;
    let exists = state.has_data(key, to.kind, &to.name);
    if exists && !rename.replace {
        let message = format!("{to} already exists");
        return Err(Rejection::new(Code::AlreadyExists, message).hint(format!(
            "to replace it with the data of {}, add --replace; the replaced data is kept for 7 days",
            from.name
        )));
    }
    if exists {
        refuse_if_protected(environment, "have data replaced")?;
    }
    refuse_if_ambiguous(state, key, from, to)?;
    // From here on, nothing but the renamed data may have the new name.
    let spare = spare_name(state, key, to);
    if exists {
        displace(state, key, from, to)?;
    }
    rename_copies(state, key, to, &spare);
    rename_copies(state, key, from, to);
    rename_data(state, key, from, to)?;
    record_former_name(state, key, from, to);
    state.reroute(key);
    let message = format!("{from} is renamed to {}", to.name);
    let event = match from.kind {
        SourceKind::Resource => event::resource::renamed(&from.name, message),
        SourceKind::Volume => event::volume::renamed(&from.name, message),
    };
    state.record(actor, Some(key), to.name.clone(), event);
    Ok(Detail::Done)
}

fn resource_key(key: &EnvironmentKey, source: &SourceName) -> Result<ResourceKey, Rejection> {
    let name = ResourceName::parse(&source.name).map_err(invalid)?;
    Ok(ResourceKey::new(key, name))
}

fn check_names(
    state: &State,
    key: &EnvironmentKey,
    from: &SourceName,
    to: &SourceName,
) -> Result<(), Rejection> {
    let invalid = |message: String| Err(Rejection::new(Code::InvalidName, message));
    let current = state.current_source(key, from);
    if current != *from {
        let message = format!("{from} was already renamed to {}", current.name);
        return Err(Rejection::new(Code::AlreadyExists, message));
    }
    if from.kind == SourceKind::Resource {
        let (old, new) = (resource_key(key, from)?, resource_key(key, to)?);
        state.resource(&old)?;
        let mut others = state.resources_of(key).filter(|it| it.key != old);
        let twin = others.find(|it| it.key.name.host() == new.name.host());
        if let Some(twin) = twin.filter(|it| it.key != new || it.temporary) {
            let (new, twin) = (&new.name, &twin.key.name);
            return invalid(format!(
                "resources {new} and {twin} have the same host name"
            ));
        }
    } else {
        volume::find(state, key, &from.name, "rename")?;
        let name = to.name.as_str();
        if [from.name.as_str(), name].contains(&SHARED_DIRECTORY) {
            return invalid(format!("{SHARED_DIRECTORY} is reserved for fleet env nfs"));
        }
        if name.is_empty() || name.len() > MAX_VOLUME_NAME_BYTES || name.contains(char::is_control)
        {
            return invalid(format!(
                "the name of a volume has 1 to {MAX_VOLUME_NAME_BYTES} bytes of printable text"
            ));
        }
    }
    match from == to {
        true => invalid(format!("{from} already has that name")),
        false => Ok(()),
    }
}

/// A move, restore or clone finds its target, and the parts of its snapshots, by their names.
fn refuse_if_copying(state: &State, key: &EnvironmentKey) -> Result<(), Rejection> {
    if state.running_moves_in(key).next().is_some() {
        let message = format!("data of environment {} is being moved", key.name);
        return Err(Rejection::new(Code::InUse, message).hint("try again when the move has ended"));
    }
    let reads_own = |items: &[Item]| {
        let mut snapshots = items
            .iter()
            .filter_map(|item| state.snapshots.get(&item.snapshot()?));
        snapshots.any(|it| it.environment == *key)
    };
    let running = state.restores.values().filter(|it| it.is_running());
    let restores = running
        .filter(|it| it.purpose.keeps_data())
        .filter(|it| it.environment == *key || reads_own(&it.items))
        .map(|it| &it.environment);
    let waiting_clones = state.environments.values().filter_map(|it| {
        let ClonePhase::Waiting { items, .. } = &it.cloning.as_ref()?.phase else {
            return None;
        };
        (!state.replays(Old::DETACHED_CLONES) && reads_own(items)).then_some(&it.key)
    });
    let Some(EnvironmentKey { name, .. }) = restores.chain(waiting_clones).next() else {
        return Ok(());
    };
    let message = format!("a restore is in progress in environment {name}");
    Err(Rejection::new(Code::InUse, message).hint("try again when it has ended"))
}

/// Refuses a rename that would change what a name means to a running release, other than by
/// `--replace`.
fn refuse_if_ambiguous(
    state: &State,
    key: &EnvironmentKey,
    from: &SourceName,
    to: &SourceName,
) -> Result<(), Rejection> {
    let meaning = state.current_source(key, to);
    if meaning == *from {
        return Ok(());
    }
    if meaning != *to {
        data_use::refuse_if_used(state, key, to)?;
    }
    for (user, names) in data_use::users(state, key) {
        let uses = |data: &SourceName| {
            names
                .iter()
                .any(|it| state.current_source(key, it) == *data)
        };
        if uses(from) && uses(to) {
            let message = format!("{user} uses both {from} and {to}");
            let hint = "first deploy a manifest that has only one of them";
            return Err(Rejection::new(Code::InUse, message).hint(hint));
        }
    }
    Ok(())
}

/// Makes the data of `to` a kept volume, and restarts its users.
fn displace(
    state: &mut State,
    key: &EnvironmentKey,
    from: &SourceName,
    to: &SourceName,
) -> Result<(), Rejection> {
    if to.kind == SourceKind::Volume {
        let ids = volume::find(state, key, &to.name, "rename")?;
        let is_of_agent = |id| {
            state
                .volumes
                .get(id)
                .is_some_and(|v| v.kind == Kind::PerNode)
        };
        let renamed = volume::find(state, key, &from.name, "rename")?;
        if ids.iter().any(is_of_agent) != renamed.iter().any(is_of_agent) {
            let message = format!("only one of {from} and {to} belongs to an agent service");
            return Err(Rejection::new(Code::InvalidValue, message));
        }
        volume::stop_users(state, key, &to.name, "was replaced");
        for id in ids {
            state.keep_volume(id, Reason::Replaced);
        }
        return Ok(());
    }
    let target = resource_key(key, to)?;
    let old = &state.resource(&resource_key(key, from)?)?.definition;
    let new = &state.resource(&target)?.definition;
    if new.former_service.is_some() {
        let message = format!("{to} runs in place of a service, whose accounts {from} lacks");
        let hint = "copy the data with `fleet resources export` and `import --replace`";
        return Err(Rejection::new(Code::InvalidValue, message).hint(hint));
    }
    if !new.can_open_data_of(old) {
        let (old, new) = (old.software(), new.software());
        let message = format!("{from} has data of {old}, but {to} runs {new}");
        let hint = "copy the data with `fleet resources export` and `import --replace`";
        return Err(Rejection::new(Code::InvalidValue, message).hint(hint));
    }
    // They have its password in their variables.
    resource::restart_users(state, &target, |_, _, _| true);
    resource::remove(state, &target, Reason::Replaced);
    Ok(())
}

/// Returns a name for the snapshots and kept volumes of other data that has had the name `taken`.
fn spare_name(state: &State, key: &EnvironmentKey, taken: &SourceName) -> SourceName {
    let snapshots = state.snapshots.values().filter(|s| s.environment == *key);
    let parts = snapshots.flat_map(|snapshot| &snapshot.parts);
    let used: BTreeSet<_> = parts.map(|part| &part.source.name).collect();
    // The result must fit the limit for the name of a resource.
    let stem: String = taken.name.chars().take(36).collect();
    let mut names = (1..).map(|n| SourceName::new(taken.kind, &format!("{stem}-old{n}")));
    let is_free = |it: &SourceName| {
        let current = state.current_name(key, it.kind, &it.name);
        !used.contains(it) && !state.has_data(key, it.kind, current)
    };
    names.find(is_free).unwrap_or_else(|| taken.clone())
}

/// Renames the parts of the environment's snapshots, and what refers to them.
fn rename_copies(state: &mut State, key: &EnvironmentKey, from: &SourceName, to: &SourceName) {
    let own = state.snapshots.values();
    let own = own.filter(|snapshot| snapshot.environment == *key && snapshot.orphaned.is_none());
    let renamed: BTreeSet<_> = own.map(|snapshot| snapshot.id).collect();
    update(&mut state.snapshots, |snapshot| {
        for part in &mut snapshot.parts {
            if part.source.name == *from && renamed.contains(&snapshot.id) {
                part.source.name = to.clone();
            }
        }
    });
    update(&mut state.restores, |restore| {
        for item in &mut restore.items {
            if item.source == *from && item.snapshot().is_some_and(|id| renamed.contains(&id)) {
                item.source = to.clone();
            }
        }
    });
    if let Some(history) = state.snapshot_histories.get_mut(key)
        && let Some(record) = history.restored.remove(from)
    {
        history.restored.insert(to.clone(), record);
    }
    update(&mut state.cluster.pending_data, |pending| {
        if pending.environment == *key && pending.source == *from {
            pending.source = to.clone();
        }
    });
    update(&mut state.kept_volumes, |kept| {
        if kept.volume.environment == *key && kept.volume.source_name() == *from {
            kept.volume.name.clone_from(&to.name);
        }
    });
}

fn rename_data(
    state: &mut State,
    key: &EnvironmentKey,
    from: &SourceName,
    to: &SourceName,
) -> Result<(), Rejection> {
    let ids = match from.kind {
        SourceKind::Volume => volume::find(state, key, &from.name, "rename")?,
        SourceKind::Resource => {
            let (old, new) = (resource_key(key, from)?, resource_key(key, to)?);
            let mut resource = state.resource(&old)?.clone();
            let volumes = resource.instances().filter_map(|it| it.volume).collect();
            (resource.key, resource.revision) = (new.clone(), state.index);
            state.resources.remove(&old);
            state.resources.insert(new, resource);
            volumes
        }
    };
    for id in ids {
        if let Some(volume) = state.volumes.get_mut(&id) {
            volume.name.clone_from(&to.name);
        }
    }
    Ok(())
}

fn record_former_name(state: &mut State, key: &EnvironmentKey, from: &SourceName, to: &SourceName) {
    let users = data_use::users(state, key);
    let Some(environment) = state.environments.get_mut(key) else {
        return;
    };
    let mut names = std::mem::take(&mut environment.former_names);
    if names.len() >= MAX_FORMER_NAMES {
        let is_used = |name: &SourceName| users.iter().any(|(_, names)| names.contains(name));
        names = names.into_iter().filter(|(it, _)| is_used(it)).collect();
    }
    for (former, current) in names.into_iter().filter(|(former, _)| former != to) {
        let follows = former.kind == from.kind && current == from.name;
        let current = if follows { to.name.clone() } else { current };
        environment.former_names.insert(former, current);
    }
    let former_names = &mut environment.former_names;
    former_names.insert(from.clone(), to.name.clone());
}
