//! The problems of a manifest can quote the variables in it, which a deployer may not read. A
//! problem is shown to a deployer only if it is the same without their values.

use fleet_model::{
    State,
    ids::EnvironmentKey,
    rules::{permission::Need, write_only::PLACEHOLDER},
    team::Role,
};

use crate::api::Api;

pub(super) const MESSAGE: &str = "a variable gives a key of the manifest an invalid value";
pub(super) const HINT: &str = "with the role developer, the same command shows which";

/// Returns the state without the values, unless the caller may read them.
pub(super) fn state(api: &Api, state: &State, key: &EnvironmentKey) -> Option<State> {
    if api.allows(&Need::All(Role::Developer, key.into())) {
        return None;
    }
    let mut state = state.clone();
    let variables = &mut state.environments.get_mut(key)?.variables;
    *variables = variables
        .keys()
        .map(|name| (name.clone(), PLACEHOLDER))
        .collect();
    Some(state)
}
