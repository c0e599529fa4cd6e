//! Warns when a copy makes the data or variables of a protected environment readable for more users.
//!
//! The copy does not inherit the protection, because it must be easy to destroy.

use super::{governing, is_protected};
use crate::{
    State,
    app::preview::Settings,
    ids::EnvironmentKey,
    team::{Grant, Role, Scope},
    text,
};

/// The number of users and groups that a warning names.
const NAMED: usize = 5;

/// Names the users who gain access if `target` gets a copy of `source`.
#[must_use]
pub fn warning(state: &State, source: &EnvironmentKey, target: &EnvironmentKey) -> Option<String> {
    let [from, to] = [source, target].map(|it| governing(state, &it.into()));
    if !is_protected(state, &from) {
        return None;
    }
    let readers = new_readers(state, &from, &to, is_protected(state, &to));
    if readers.is_empty() {
        return None;
    }
    let names = text::list(readers, NAMED);
    let EnvironmentKey { app, name } = target;
    let remedy = match new_readers(state, &from, &to, true).is_empty() {
        true => format!("to prevent that: fleet env protected {name} on -a {app}"),
        false => format!("see their grants: fleet access list {to}"),
    };
    Some(format!(
        "{from} is protected, but {names} can read its copy in {name}; {remedy}"
    ))
}

/// Warns if previews with these `settings` copy `source`, and that is protected.
#[must_use]
pub fn preview_warning(
    state: &State,
    source: &EnvironmentKey,
    settings: &Settings,
) -> Option<String> {
    let options = [
        ("--template ''", &settings.template),
        ("--data ''", &settings.data),
    ];
    let copying = options
        .iter()
        .filter(|it| it.1.as_ref() == Some(&source.name));
    let options = Vec::from_iter(copying.map(|it| it.0)).join(" ");
    (!options.is_empty() && is_protected(state, &source.into())).then(|| {
        format!(
            "{source} is protected, but the previews that copy it are not; to stop copying it: \
             fleet preview enable {options} -a {}",
            source.app
        )
    })
}

/// A deployer counts, because it can deploy code that prints the data.
fn new_readers<'a>(
    state: &'a State,
    source: &Scope,
    target: &Scope,
    is_target_protected: bool,
) -> Vec<&'a str> {
    let access = |grants: &[Grant], scope: &Scope, is_protected| {
        let role = grants
            .iter()
            .filter_map(|it| it.role_in(scope, is_protected))
            .max();
        role.unwrap_or(Role::Viewer).min(Role::Developer)
    };
    let subjects = state.team.grants.keys().map(|it| &**it);
    subjects
        .filter(|subject| {
            let grants = state.team.grants_of(subject);
            access(grants, target, is_target_protected) > access(grants, source, true)
        })
        .collect()
}
