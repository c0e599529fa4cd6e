//! Warnings about values that do not reach the app. They name variables, but never their values.

use std::collections::{BTreeMap, BTreeSet};

use super::notes::{list, live_build};
use crate::{
    State,
    app::release::Release,
    build::{Build, image::BuildImage},
    ids::{EnvironmentKey, ResourceName, ServiceName},
    manifest::{Origin, Run, Variables, template, variable_names_in},
    route::link::derived,
};

/// Why the value of a variable has no effect.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Obstacle {
    Unused,
    /// The manifest has its own value for these services.
    Fixed(BTreeSet<ServiceName>),
    /// A resource sets a variable of that name.
    Resource(ResourceName),
}

/// For a change that has set the variables `names` in `release`.
#[must_use]
pub fn of_change(state: &State, release: &Release, names: &[&str]) -> Vec<String> {
    let Some(build) = release.build.as_ref().and_then(|id| state.builds.get(id)) else {
        return Vec::new();
    };
    let mut found = obstacles(build, &release.variables);
    found.retain(|(name, _)| names.contains(&name.as_str()));
    let mut warnings = describe(build, found);
    let images = build
        .manifest
        .services
        .values()
        .filter_map(|it| it.image.as_deref());
    let in_images = images
        .flat_map(variable_names_in)
        .filter(|it| names.contains(it));
    warnings.extend(list(in_images).map(|names| {
        format!(
            "the image that depends on {names} changes only with a new build: fleet deploy {}",
            release.environment.flags()
        )
    }));
    warnings
}

/// For a build that is new to an environment. It leaves out the values that have no effect in the
/// live release either, so that no deploy repeats the warnings of an earlier one.
#[must_use]
pub fn of_build(state: &State, key: &EnvironmentKey, build: &Build) -> Vec<String> {
    let Some(variables) = state.environments.get(key).map(|it| &it.variables) else {
        return Vec::new();
    };
    let mut found = obstacles(build, variables);
    if let Some((live, live_build)) = live_build(state, key) {
        let known = obstacles(live_build, &live.variables);
        let is_changed = |name: &str| live.variables.get(name) != variables.get(name);
        found.retain(|it| !known.contains(it) || is_changed(&it.0));
    }
    describe(build, found)
}

fn obstacles(build: &Build, variables: &Variables) -> BTreeSet<(String, Obstacle)> {
    let (mut found, mut used) = (BTreeSet::new(), used_by_build(build));
    let mut fixed: BTreeMap<String, BTreeSet<ServiceName>> = BTreeMap::new();
    for service in build.manifest.services.keys() {
        for (name, variable) in build.service_variables(service, variables) {
            if variables.contains_key(name.as_str()) && !variable.uses.contains(&name) {
                match variable.origin {
                    Origin::Resource(it) => found.insert((name.clone(), Obstacle::Resource(it))),
                    _ => fixed
                        .entry(name.clone())
                        .or_default()
                        .insert(service.clone()),
                };
            }
            used.insert(name);
            used.extend(variable.uses);
        }
    }
    found.extend(
        fixed
            .into_iter()
            .map(|(name, services)| (name, Obstacle::Fixed(services))),
    );
    let unused = variables.keys().filter(|name| !used.contains(&***name));
    found.extend(unused.map(|name| (name.to_string(), Obstacle::Unused)));
    found
}

/// Returns the variables that a Dockerfile or the manifest itself uses, as in `domain: ${HOST}`.
fn used_by_build(build: &Build) -> BTreeSet<String> {
    let dockerfiles = build.images.iter().filter_map(BuildImage::dockerfile);
    let lines = build
        .manifest
        .text
        .lines()
        .filter(|it| !it.trim_start().starts_with('#'));
    let configs = build
        .manifest
        .configs
        .values()
        .flat_map(|it| variable_names_in(it));
    (lines
        .flat_map(template::names)
        .chain(configs)
        .map(str::to_owned))
    .chain(dockerfiles.flat_map(|it| it.variables.keys().chain(&it.secrets).cloned()))
    .chain(
        build
            .manifest
            .resources
            .keys()
            .map(ResourceName::url_variable),
    )
    .collect()
}

fn describe(build: &Build, found: BTreeSet<(String, Obstacle)>) -> Vec<String> {
    let mut groups: BTreeMap<Obstacle, Vec<String>> = BTreeMap::new();
    for (name, obstacle) in found {
        groups.entry(obstacle).or_default().push(name);
    }
    let mut services = build.manifest.services.values();
    let (file, key, all) = match services.all(|it| it.runtime.container.docker_defaults) {
        true => ("the Compose file", "environment", "`env_file: .env`"),
        false => ("the manifest", "variables", "\"*\""),
    };
    let warning = |(obstacle, names): (Obstacle, Vec<String>)| {
        let (first, names) = (names.first()?, list(&names)?);
        Some(match obstacle {
            Obstacle::Unused => format!(
                "no service receives {names}, because {file} lists other variables; add the name \
                 to the key environment of a service, or {all} for all variables, and deploy"
            ),
            Obstacle::Fixed(services) => format!(
                "{file} overrides {names} for {}; to use the value that is set, write \
                 `{first}: ${{{first}:-DEFAULT}}` under {key}, and deploy",
                list(services)?
            ),
            Obstacle::Resource(resource) => format!(
                "resource {resource} overrides {names}; to use another server instead of the \
                 resource, set {}",
                resource.url_variable()
            ),
        })
    };
    groups.into_iter().filter_map(warning).collect()
}

/// For a release that starts: the references in its variables and commands that expand to nothing.
#[must_use]
pub fn empty_references(build: &Build, variables: &Variables) -> Vec<String> {
    let (mut unset, mut unavailable) = (BTreeSet::new(), BTreeSet::new());
    for (name, service) in &build.manifest.services {
        let all = build.service_variables(name, variables);
        let filled = derived::references(build, name, variables);
        let in_templates = build.manifest.program(service, variables).unset;
        let declared = build.manifest.declared_for(service);
        let commands = service
            .runs()
            .chain(&service.runtime.container.health_command);
        let in_commands = commands
            .flat_map(Run::names)
            .filter(|it| in_templates.contains(*it));
        let mut empty = Vec::from_iter(in_commands);
        for (name, variable) in all.iter().filter(|(_, it)| it.value.is_some()) {
            let is_declared = variable.origin == Origin::Default && declared.contains_key(&**name);
            // `NAME=${NAME}` declares an optional variable.
            let is_unset = |used: &&String| match is_declared {
                true => *used != name && !variables.contains_key(used.as_str()),
                false => in_templates.contains(*used),
            };
            let is_open = |used: &&String| filled.get(name).is_none_or(|it| !it.contains(*used));
            empty.extend(
                variable
                    .uses
                    .iter()
                    .filter(is_unset)
                    .filter(is_open)
                    .map(String::as_str),
            );
        }
        for name in empty {
            let is_supplied = all.get(name).is_some_and(|it| it.value.is_none());
            match is_supplied || crate::builtin::SYSTEM_VARIABLES.contains(&name) {
                true => unavailable.insert(name.to_owned()),
                false => unset.insert(name.to_owned()),
            };
        }
    }
    let unset = (!unset.is_empty()).then(|| {
        let names = Vec::from_iter(unset).join(", ");
        format!("not set, and so empty: {names}; set them with fleet env set")
    });
    let unavailable = list(unavailable).map(|names| {
        format!(
            "not known before the start, and so empty where the manifest refers to them: {names}; \
             read them in the app or its shell, or write the value"
        )
    });
    unset.into_iter().chain(unavailable).collect()
}
