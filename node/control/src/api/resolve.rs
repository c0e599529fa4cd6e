//! Resolves the names in requests against a state.

use fleet_model::{
    Rejection, State,
    app::environment::{Environment, Loaded},
    command::Code,
    ids::{AppName, EnvironmentKey, EnvironmentName, LoadedKey, NodeId},
    rules::reference,
    team::Scope,
};
use tonic::Status;

use crate::errors::rejected;

/// Returns the named app, or the only app if `name` is empty.
pub(super) fn app(state: &State, name: &str) -> Result<AppName, Status> {
    if !name.is_empty() {
        let found = AppName::parse(name)
            .ok()
            .filter(|app| state.apps.contains_key(app));
        return found.ok_or_else(|| rejected(reference::unknown_app(state, name)));
    }
    let mut apps = state.apps.keys();
    match (apps.next(), apps.next()) {
        (Some(only), None) => Ok(only.clone()),
        (None, _) => Err(rejected(
            Rejection::new(Code::UnknownApp, "there is no app yet")
                .hint("create one: fleet apps create NAME"),
        )),
        _ => Err(rejected(
            Rejection::new(Code::UnknownApp, "there are several apps and none is named")
                .hint("name one: -a NAME, or FLEET_APP=NAME")
                .candidates(state.apps.keys().map(ToString::to_string).collect()),
        )),
    }
}

/// Returns the key of an environment. It does not check that the environment exists.
pub(super) fn environment(
    state: &State,
    app_name: &str,
    name: &str,
) -> Result<EnvironmentKey, Status> {
    let app = app(state, app_name)?;
    let parsed = EnvironmentName::parse(name).map_err(|_| {
        let names = state.environments_of(&app).map(|e| e.key.name.as_str());
        let kind = format!("environment of {app}");
        rejected(Rejection::unknown(
            Code::UnknownEnvironment,
            &kind,
            name,
            names,
        ))
    })?;
    Ok(EnvironmentKey { app, name: parsed })
}

/// Like [`environment`], but an empty `name` selects the default environment of the app.
pub(super) fn environment_or_default(
    state: &State,
    app_name: &str,
    name: &str,
) -> Result<EnvironmentKey, Status> {
    if !name.is_empty() {
        return environment(state, app_name, name);
    }
    let app = app(state, app_name)?;
    let unknown = || rejected(reference::unknown_app(state, app.as_str()));
    let record = state.apps.get(&app).ok_or_else(unknown)?;
    let name = record.default_environment.clone();
    Ok(EnvironmentKey { app, name })
}

/// Finds a node by id or name.
pub(super) fn node(state: &State, name_or_id: &str) -> Result<NodeId, Status> {
    let by_id = name_or_id
        .parse()
        .ok()
        .map(NodeId)
        .filter(|id| state.nodes.contains_key(id));
    let by_name = || {
        state
            .nodes
            .values()
            .find(|node| node.name == name_or_id)
            .map(|node| node.id)
    };
    by_id.or_else(by_name).ok_or_else(|| {
        let names = state.nodes.values().map(|node| node.name.as_str());
        rejected(Rejection::unknown(
            Code::UnknownNode,
            "node",
            name_or_id,
            names,
        ))
    })
}

/// Resolves a release that is loaded (started) in an environment. An id is accepted even if the
/// release is no longer loaded.
pub(super) fn loaded(
    state: &State,
    key: &EnvironmentKey,
    name_or_id: &str,
) -> Result<LoadedKey, Status> {
    if let Some(release) = fleet_model::ids::ReleaseId::parse(name_or_id) {
        let environment = key.clone();
        return Ok(LoadedKey {
            environment,
            release,
        });
    }
    let environment = reference::environment(state, key).map_err(rejected)?;
    reference::loaded(state, environment, name_or_id).map_err(rejected)
}

/// Returns the name of a node, or an empty string if it was removed.
pub(super) fn node_name(state: &State, id: NodeId) -> String {
    super::or_empty(state.nodes.get(&id).map(|node| &node.name))
}

/// Like [`environment_or_default`], but returns the environment, which must exist.
pub(super) fn existing_environment<'a>(
    state: &'a State,
    app: &str,
    name: &str,
) -> Result<&'a Environment, Status> {
    let key = environment_or_default(state, app, name)?;
    reference::environment(state, &key).map_err(rejected)
}

/// Returns the environment's active release, if it has one.
pub(super) fn active<'a>(state: &'a State, environment: &Environment) -> Option<&'a Loaded> {
    state.loaded.get(&LoadedKey {
        release: environment.active.clone()?,
        environment: environment.key.clone(),
    })
}

/// An empty text selects the whole cluster.
pub(super) fn scope(text: &str) -> Result<Scope, Status> {
    Scope::parse(if text.is_empty() { "*" } else { text }).map_err(rejected)
}
