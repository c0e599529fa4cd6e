//! Loads and unloads releases.

use std::sync::Arc;

use super::{
    Code, Detail, LoadResult, Rejection, base,
    environment::{refuse_if_destroying, refuse_if_protected, refuse_if_rolling},
    release, rollout, system_actor,
};
use crate::{
    State,
    build::Build,
    environment::{Environment, Loaded, LoadedStatus, Previous, Slot},
    event::Kind,
    format::FormatLevel,
    ids::{EnvironmentKey, LoadedKey, ReleaseId, ServiceName},
    manifest::{Manifest, Service},
    plan::placement,
    reference::{self, Loadable},
    release::{Outcome, Release},
};

type Slots = imbl::OrdMap<(ServiceName, u32), Slot>;

pub(super) fn load(
    state: &mut State,
    key: &EnvironmentKey,
    requested: &str,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    let environment = reference::environment(state, key)?.clone();
    refuse_if_destroying(&environment)?;
    let release = match reference::loadable(state, &environment, requested)? {
        Loadable::Release(id) => id,
        Loadable::Build(build) => {
            let build = build.clone();
            release_of(state, &environment, &build, actor)
        }
    };
    let loaded_key = LoadedKey {
        environment: key.clone(),
        release: release.clone(),
    };
    let loaded = match state.loaded.get(&loaded_key) {
        Some(loaded) if loaded.status == LoadedStatus::Loading && state.is_v2() => {
            let name = loaded.name.clone();
            return Ok(Detail::Loaded { release, name });
        }
        Some(loaded) => reload(state, loaded, key)?,
        None => prepare(state, &environment, &release)?,
    };
    let name = loaded.name.clone();
    let fresh = Loaded {
        desired: first_counts(state, &loaded, &environment),
        status: LoadedStatus::Loading,
        slots: without_failures(&loaded.slots),
        failures: 0,
        since: state.now,
        updated: state.now,
        revision: state.index,
        ..loaded
    };
    state.loaded.insert(loaded_key, fresh);
    touch(state, key);
    state.reroute(key);
    let label = state.stored_label(&release, &name);
    let message = format!("release {label} is being loaded into {}", key.name);
    state.record(Kind::Release, actor, Some(key), name.clone(), message);
    Ok(Detail::Loaded { release, name })
}

/// Returns the release with this build and the environment's current variables. It is created only
/// if no such release exists.
pub(super) fn release_of(
    state: &mut State,
    environment: &Environment,
    build: &Build,
    actor: &Arc<str>,
) -> ReleaseId {
    let existing = state
        .releases
        .values()
        .filter(|release| {
            release.environment == environment.key
                && release.build.as_ref() == Some(&build.id)
                && release.variables == environment.variables
        })
        .max_by_key(|release| (release.created, release.id.clone()));
    if let Some(release) = existing {
        return release.id.clone();
    }
    let description = super::build::describe(&build.name, &build.message);
    let variables = environment.variables.clone();
    release::make(
        state,
        &environment.key,
        Some(build.id.clone()),
        variables,
        description,
        actor,
    )
}

/// Returns the entry for a release that is not loaded yet, without counts.
pub(super) fn prepare(
    state: &State,
    environment: &Environment,
    id: &ReleaseId,
) -> Result<Loaded, Rejection> {
    let release = state
        .releases
        .get(id)
        .ok_or_else(|| Rejection::stale("the release"))?;
    let build = release
        .build
        .as_ref()
        .and_then(|build| state.builds.get(build))
        .ok_or_else(|| {
            Rejection::new(
                Code::BuildNotAvailable,
                format!("release {id} has no build to run"),
            )
            .hint(format!(
                "create one: fleet release create OBJECT -a {}",
                environment.key.app
            ))
        })?;
    reference::available(build)?;
    let label = state.stored_label(id, id);
    let manifest = manifest_of(build, release, &label, state.format_level())?;
    Ok(Loaded {
        release: id.clone(),
        build: build.id.clone(),
        name: free_name(state, &environment.key, &build.name),
        status: LoadedStatus::Loading,
        loaded: state.now,
        updated: state.now,
        since: state.now,
        manifest: Arc::new(manifest),
        variables: release.variables.clone(),
        desired: imbl::OrdMap::new(),
        slots: imbl::OrdMap::new(),
        failures: 0,
        restarts: imbl::OrdMap::new(),
        scaling: imbl::OrdMap::new(),
        revision: state.index,
    })
}

/// Returns the interpolated manifest of a release, or rejects a release that cannot run.
fn manifest_of(
    build: &Build,
    release: &Release,
    label: &str,
    level: FormatLevel,
) -> Result<Manifest, Rejection> {
    if level == FormatLevel::V1
        && build.images.is_empty()
        && let Some(message) = build.manifest.unsupported_service_at_v1()
    {
        return Err(Rejection::new(Code::Unsupported, message));
    }
    // Builds of stored format 1 may name an image or a Dockerfile, and have no images.
    for (name, service) in &build.manifest.services {
        let needs_image = service.image.is_some() || service.command.is_none();
        if needs_image && build.image_of(name).is_none() {
            let message = format!("build {} has no image for service {name}", build.name);
            return Err(
                Rejection::new(Code::Unsupported, message).hint("build it again: fleet build")
            );
        }
    }
    if level > FormatLevel::V1 && !build.manifest.v1_timers.is_empty() {
        let message = format!(
            "build {} has timers, but was made by fleet 0.1.0",
            build.name
        );
        return Err(Rejection::new(Code::Unsupported, message).hint("build it again: fleet build"));
    }
    if let Some(message) = build.manifest.unsupported() {
        return Err(Rejection::new(Code::Unsupported, message));
    }
    let missing = build.manifest.missing(&release.variables);
    if let Some(first) = missing.first() {
        let key = &release.environment;
        let names = missing.join(", ");
        return Err(Rejection::new(
            Code::MissingVariables,
            format!(
                "release {} needs variables that are not set: {names}",
                label
            ),
        )
        .hint(format!(
            "set them: fleet env set {first}=VALUE -a {} -e {}",
            key.app, key.name
        ))
        .candidates(missing.iter().map(ToString::to_string).collect()));
    }
    build
        .manifest
        .interpolate(&release.variables)
        .map_err(|message| Rejection::new(Code::InvalidValue, message))
}

/// A loaded release can be loaded again only if it failed or is being unloaded.
fn reload(state: &State, loaded: &Loaded, key: &EnvironmentKey) -> Result<Loaded, Rejection> {
    let label = state.stored_label(&loaded.release, &loaded.name);
    let already = Rejection::new(
        Code::AlreadyLoaded,
        format!("release {label} is already loaded in {}", key.name),
    );
    match loaded.status {
        LoadedStatus::Failed { .. } => Ok(loaded.clone()),
        LoadedStatus::Unloading if state.is_v2() => Ok(loaded.clone()),
        LoadedStatus::Unloading => Err(Rejection::new(
            Code::InUse,
            format!("release {label} is just being unloaded from {}", key.name),
        )
        .hint("load it when it is gone: fleet env describe shows it")),
        LoadedStatus::Active if state.is_v2() => Err(already),
        _ => Err(already.hint(format!(
            "activate it: fleet env {} activate {}",
            key.name,
            reference::exact(state, loaded)
        ))),
    }
}

/// `8ef9d2f`, or `8ef9d2f-2` and so on while that is taken in this environment.
fn free_name(state: &State, key: &EnvironmentKey, build: &str) -> String {
    let taken = |name: &str| state.loaded_in(key).any(|(_, loaded)| loaded.name == name);
    std::iter::once(build.to_owned())
        .chain((2_u32..).map(|number| format!("{build}-{number}")))
        .find(|name| !taken(name))
        .unwrap_or_else(|| build.to_owned())
}

/// Clears the failures of slots. Incarnations are kept, because a frontend of the previous attempt
/// may still be stopping.
pub(super) fn without_failures(slots: &Slots) -> Slots {
    let forget_failures = |slot: &Slot| Slot {
        incarnation: slot.incarnation,
        ..Slot::default()
    };
    slots
        .iter()
        .map(|(key, slot)| (key.clone(), forget_failures(slot)))
        .collect()
}

/// Returns the initial counts of a release.
pub(super) fn first_counts(
    state: &State,
    loaded: &Loaded,
    environment: &Environment,
) -> imbl::OrdMap<ServiceName, u32> {
    let count = |name: &ServiceName, service: &Service| {
        if service.agent {
            return placement::agents(state, loaded, name);
        }
        let bounds = loaded.bounds(name, &environment.settings);
        bounds.clamp(service.scale.map_or(bounds.min, |scale| scale.count))
    };
    loaded
        .manifest
        .services
        .iter()
        .map(|(name, service)| (name.clone(), count(name, service)))
        .collect()
}

/// From the planner: sets the count of an agent service to the number of its nodes.
pub(super) fn recount(
    state: &mut State,
    key: &LoadedKey,
    assumed: u64,
    service: &ServiceName,
    count: u32,
) -> Result<Detail, Rejection> {
    let index = state.index;
    let loaded = state.loaded.get_mut(key).filter(|l| l.revision == assumed);
    let current = loaded.and_then(|loaded| {
        loaded.revision = index;
        loaded.desired.get_mut(service)
    });
    let Some(current) = current else {
        return Err(Rejection::stale(format_args!("release {}", key.release)));
    };
    let before = std::mem::replace(current, count);
    let message = format!("{service} runs on {count} nodes, {before} before");
    state.record(
        Kind::Scaling,
        &system_actor(),
        Some(&key.environment),
        service.as_str(),
        message,
    );
    Ok(Detail::Done)
}

pub(super) fn unload(
    state: &mut State,
    key: &EnvironmentKey,
    requested: &str,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    let environment = reference::environment(state, key)?.clone();
    refuse_if_destroying(&environment)?;
    let loaded_key = reference::loaded(state, &environment, requested)?;
    let active = environment.active.as_ref() == Some(&loaded_key.release);
    let rolling = state.rollouts.get(key).is_some_and(|rollout| {
        let release = Some(&loaded_key.release);
        rollout.incoming.as_ref() == release || rollout.outgoing.as_ref() == release
    });
    if rolling {
        refuse_if_rolling(state, key)?;
    }
    if active {
        refuse_if_protected(&environment, "have its active release unloaded")?;
        if let Some(environment) = state.environments.get_mut(key) {
            environment.active = None;
            environment.previous = Previous::None;
        }
        set_status(state, &loaded_key, LoadedStatus::Deactivating);
        base::deactivate(state, &loaded_key.release);
    } else if environment.previous == Previous::Release(loaded_key.release.clone())
        && let Some(environment) = state.environments.get_mut(key)
    {
        environment.previous = Previous::None;
    }
    let status = state
        .loaded
        .get(&loaded_key)
        .map(|loaded| loaded.status.clone());
    if status == Some(LoadedStatus::Unloading) {
        return Err(Rejection::new(
            Code::InUse,
            format!("release {requested} is already being unloaded"),
        ));
    }
    set_status(state, &loaded_key, LoadedStatus::Unloading);
    touch(state, key);
    state.reroute(key);
    let loaded = state.loaded.get(&loaded_key);
    let loaded = loaded.ok_or_else(|| Rejection::stale("the release"))?;
    let (name, build) = (loaded.name.clone(), loaded.build.clone());
    // Code that was only tried out must not be deployed by the next change of a variable.
    base::remove_build(state, key, &build);
    let label = state.stored_label(&loaded_key.release, &name);
    let message = format!("release {label} is being unloaded from {}", key.name);
    state.record(Kind::Release, actor, Some(key), name.clone(), message);
    Ok(Detail::Loaded {
        release: loaded_key.release,
        name,
    })
}

/// From the planner: loading or unloading has ended.
pub(super) fn settle(
    state: &mut State,
    key: &LoadedKey,
    assumed: u64,
    verdict: LoadResult,
) -> Result<Detail, Rejection> {
    let loaded = state
        .loaded
        .get(key)
        .filter(|loaded| loaded.revision == assumed)
        .ok_or_else(|| Rejection::stale(format_args!("release {}", key.release)))?;
    let (name, from) = (loaded.name.clone(), loaded.status.clone());
    let environment = &key.environment;
    let due = match verdict {
        LoadResult::Running | LoadResult::Failed { .. } => from == LoadedStatus::Loading,
        LoadResult::Gone => {
            from == LoadedStatus::Unloading && state.frontends_of(key).next().is_none()
        }
    };
    if !due {
        return Err(Rejection::stale(format_args!("release {name}")));
    }
    let label = state.stored_label(&key.release, &name);
    let message = match verdict {
        LoadResult::Gone => {
            state.loaded.remove(key);
            state.reroute(environment);
            format!("release {label} is unloaded from {}", environment.name)
        }
        LoadResult::Running => {
            change_status(state, key, LoadedStatus::Running)?;
            base::clear_failure(state, &key.release);
            format!("release {label} is RUNNING in {}", environment.name)
        }
        LoadResult::Failed { reason } => {
            let message = format!(
                "release {label} FAILED to load into {}: {reason}",
                environment.name
            );
            change_status(state, key, LoadedStatus::Failed { reason })?;
            base::discard(state, &key.release, Outcome::Failed);
            message
        }
    };
    touch(state, environment);
    state.record(
        Kind::Release,
        &system_actor(),
        Some(environment),
        name,
        message,
    );
    rollout::loading_ended(state, key)?;
    Ok(Detail::Done)
}

/// Changes the status if the transition is valid.
pub(super) fn change_status(
    state: &mut State,
    key: &LoadedKey,
    next: LoadedStatus,
) -> Result<(), Rejection> {
    let fits = state
        .loaded
        .get(key)
        .is_some_and(|loaded| loaded.status.may_become(&next));
    if !fits {
        return Err(Rejection::stale(format_args!("release {}", key.release)));
    }
    set_status(state, key, next);
    Ok(())
}

pub(super) fn set_status(state: &mut State, key: &LoadedKey, next: LoadedStatus) {
    let (now, index) = (state.now, state.index);
    if let Some(loaded) = state.loaded.get_mut(key) {
        loaded.status = next;
        loaded.since = now;
        loaded.updated = now;
        loaded.revision = index;
    }
}

pub(super) fn touch(state: &mut State, key: &EnvironmentKey) {
    let (now, index) = (state.now, state.index);
    if let Some(environment) = state.environments.get_mut(key) {
        environment.updated = now;
        environment.revision = index;
    }
}
