//! Creates, locks and deletes apps, sets their default environment, and removes destroyed
//! environments.

use std::sync::Arc;

use super::{
    Code, Detail, Rejection,
    checks::{find_app, invalid, refuse_if_deleting, refuse_if_rolling, writable_environment},
    environment::{self, new_environment},
    settings, system_actor,
};
use crate::{
    Remedy, State,
    app::App,
    builtin::DEFAULT_ENVIRONMENT,
    cluster::event,
    ids::{AppName, EnvironmentKey, EnvironmentName},
    rules::reference::{self, unknown_app},
    state::replay::Old,
    team::Role,
};

pub(super) fn create(state: &mut State, name: &str, actor: &Arc<str>) -> Result<Detail, Rejection> {
    let name = AppName::parse(name).map_err(invalid)?;
    refuse_if_deleting(state, &name)?;
    if state.apps.contains_key(&name) {
        return Err(Rejection::new(
            Code::AlreadyExists,
            format!("app {name} already exists"),
        ));
    }
    let default_environment = EnvironmentName::parse(DEFAULT_ENVIRONMENT).map_err(invalid)?;
    super::app_rename::release_name(state, &name);
    let app = App {
        former_names: Vec::new(),
        renamed: None,
        first_name: None,
        previews: None,
        name: name.clone(),
        created: state.now,
        default_environment: default_environment.clone(),
        locked: false,
        sql_scripts: imbl::OrdMap::new(),
        revision: state.index,
    };
    state.apps.insert(name.clone(), app);
    let key = EnvironmentKey {
        app: name.clone(),
        name: default_environment,
    };
    new_environment(state, key);
    let event = event::app::created(format!("app {name} created"));
    state.record_for_app(actor, &name, name.as_str(), event);
    Ok(Detail::Done)
}

/// Destroys all environments of an app. The app is removed together with them, once nothing runs in
/// any of them and their data needs no final snapshot. That can be at once.
pub(super) fn delete(
    state: &mut State,
    name: &AppName,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    if find_app(state, name)?.locked {
        return Err(Rejection::new(
            Code::Locked,
            format!("app {name} is locked and cannot be deleted"),
        )
        .remedy("", Remedy::UnlockApp(name.clone())));
    }
    for environment in state.environments_of(name) {
        let key = &environment.key;
        if environment.settings.protected {
            return Err(
                Rejection::new(Code::Protected, format!("environment {key} is protected"))
                    .remedy("", Remedy::Unprotect(key.clone())),
            );
        }
        if !state.replays(Old::NO_CASCADING_DELETE) {
            refuse_if_rolling(state, key)?;
        } else if !state.is_unused(key) {
            return Err(Rejection::new(
                Code::InUse,
                format!("environment {key} is in use"),
            ));
        }
    }
    let keys = state.environment_keys(name);
    for key in &keys {
        super::snapshot::lifecycle::require_final_snapshot(state, key)?;
    }
    if keys.iter().all(|key| state.is_disposable(key)) {
        remove(state, name, actor);
        return Ok(Detail::Done);
    }
    for key in &keys {
        environment::unload_all(state, key, actor);
    }
    let message = format!("app {name} is being deleted");
    state.record_for_app(actor, name, name.as_str(), event::app::deleting(message));
    Ok(Detail::Done)
}

fn remove(state: &mut State, name: &AppName, actor: &Arc<str>) {
    for key in state.environment_keys(name) {
        environment::forget(state, &key);
    }
    state.repositories.remove(name);
    state.remove_builds_of(name);
    state.apps.remove(name);
    super::team::forget(state, &name.into());
    let event = event::app::deleted(format!("app {name} deleted"));
    state.record_for_app(actor, name, name.as_str(), event);
}

/// Sets or clears the protection of an app against deletion.
pub(super) fn lock(
    state: &mut State,
    name: &AppName,
    on: bool,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    refuse_if_deleting(state, name)?;
    let index = state.index;
    let Some(app) = state.apps.get_mut(name) else {
        return Err(unknown_app(state, name.as_str()));
    };
    app.locked = on;
    app.revision = index;
    let message = format!("app {name} {}", if on { "locked" } else { "unlocked" });
    let event = event::app::lock_changed(on, message);
    state.record_for_app(actor, name, name.as_str(), event);
    Ok(Detail::Done)
}

pub(super) fn set_default_environment(
    state: &mut State,
    key: &EnvironmentKey,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    let EnvironmentKey { app, name } = key;
    writable_environment(state, key)?;
    let index = state.index;
    if let Some(app) = state.apps.get_mut(app) {
        app.default_environment = name.clone();
        app.revision = index;
    }
    let message = format!("{name} is the default environment of {app}");
    let event = event::app::default_environment_changed(name, message);
    state.record_for_app(actor, app, app.as_str(), event);
    Ok(Detail::Done)
}

/// Removes an environment that is being destroyed, once nothing runs in it and it needs no final
/// snapshot. If its app is being deleted, that must hold for all its environments, and the app is
/// removed. `expected_revision` is the log index of the environment's last change when the leader
/// proposed this.
pub(super) fn remove_environment(
    state: &mut State,
    key: &EnvironmentKey,
    expected_revision: u64,
) -> Result<Detail, Rejection> {
    let environment = reference::environment(state, key)?;
    if environment.revision != expected_revision
        || !environment.destroying
        || !state.is_removable(key)
    {
        return Err(Rejection::stale(format_args!("environment {key}")));
    }
    if state.is_deleting(&key.app) {
        remove(state, &key.app, &system_actor());
        return Ok(Detail::Done);
    }
    environment::forget(state, key);
    let message = format!("environment {} is gone", key.name);
    let event = event::environment::destroyed(message);
    settings::record(state, key, event, &system_actor());
    Ok(Detail::Done)
}

pub(super) fn create_owned(
    state: &mut State,
    name: &str,
    owner: &Arc<str>,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    create(state, name, actor)?;
    let app = AppName::parse(name).map_err(invalid)?;
    super::checks::refuse_kept_data(state, &app).map_err(|it| {
        it.hint("choose another name, or ask an admin of the cluster to create it")
    })?;
    super::team::set_role(state, owner, (&app).into(), Some(Role::Admin), actor)?;
    Ok(Detail::Done)
}
