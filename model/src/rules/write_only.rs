//! Keeps the values of write-only variables out of what fleet stores and shows.

use std::{cmp::Reverse, collections::BTreeSet};

use super::session::Process;
use crate::{
    Rejection, State,
    app::environment::Environment,
    build::Build,
    cause::OUTPUT_MARKER,
    ids::{EnvironmentKey, FrontendId},
    manifest::{Manifest, Variables},
    rejection::Code,
};

/// Stands for the value of a write-only variable.
pub const PLACEHOLDER: &str = "****";

/// Masking a shorter text would damage a message, and the words around it would reveal it.
const MIN_MASKED_BYTES: usize = 4;

/// Hides the write-only values of an environment in a text that comes from one of its processes.
#[derive(Default)]
pub struct Mask<'a> {
    values: BTreeSet<&'a str>,
}

impl<'a> Mask<'a> {
    /// It has the values of all releases, because an older one may still run.
    #[must_use]
    pub fn of(state: &'a State, key: &EnvironmentKey) -> Self {
        let environment = state.environments.get(key);
        let Some(environment) = environment.filter(|it| !it.write_only.is_empty()) else {
            return Self::default();
        };
        let releases = state.releases_of(key);
        let all = releases
            .map(|it| &it.variables)
            .chain([&environment.variables]);
        let values = all.flat_map(|it| {
            environment
                .write_only
                .iter()
                .filter_map(|name| it.get(name))
        });
        Self {
            values: values.map(|it| &**it).collect(),
        }
    }

    #[must_use]
    pub fn of_process(state: &'a State, id: FrontendId) -> Self {
        let process = Process::by_id(state, id);
        process.map_or_else(|_| Self::default(), |it| Self::of(state, it.environment()))
    }

    /// Each line of a value counts by itself, because output is split into lines.
    #[must_use]
    pub fn apply(&self, text: &str) -> String {
        let lines = self.values.iter().flat_map(|it| it.lines()).map(str::trim);
        let mut lines = Vec::from_iter(lines.filter(|it| it.len() >= MIN_MASKED_BYTES));
        // One value can contain another.
        lines.sort_by_key(|it| Reverse(it.len()));
        let mask = |part: &str| {
            (lines.iter()).fold(part.to_owned(), |text, it| text.replace(it, PLACEHOLDER))
        };
        Vec::from_iter(text.split(OUTPUT_MARKER).map(mask)).join(OUTPUT_MARKER)
    }

    /// Whether `value` is write-only, or has a part that is.
    #[must_use]
    pub fn covers(&self, value: &str) -> bool {
        !value.is_empty() && self.values.contains(value) || self.apply(value) != value
    }
}

/// Returns `variables` with [`PLACEHOLDER`] for each write-only value.
#[must_use]
pub fn hide(environment: &Environment, variables: &Variables) -> Variables {
    let names = environment.write_only.iter();
    let set = names.filter(|name| variables.get(*name).is_some_and(|it| !it.is_empty()));
    set.fold(variables.clone(), |all, name| {
        all.update(name.clone(), PLACEHOLDER.into())
    })
}

/// Returns the write-only variables that a build got as arguments. Unlike a secret, an argument
/// often ends up in the image.
#[must_use]
pub fn arguments<'a>(state: &State, build: &'a Build) -> BTreeSet<&'a str> {
    let Some(owner) = build.owner().and_then(|it| state.environments.get(&it)) else {
        return BTreeSet::new();
    };
    let of_each = build.dockerfiles().flat_map(|dockerfile| {
        dockerfile.variables.iter().filter(|(name, value)| {
            // An imported build has no `args`, and a variable can be a secret and an argument.
            let is_argument = !dockerfile.secrets.contains(name.as_str())
                || dockerfile.args.values().any(|it| it.contains(*value));
            owner.write_only.contains(name.as_str()) && !value.is_empty() && is_argument
        })
    });
    of_each.map(|(name, _)| name.as_str()).collect()
}

/// # Errors
/// If `${NAME}` would put a write-only value anywhere but into a variable, a config file or a build
/// argument.
pub fn check(
    environment: &Environment,
    manifest: &Manifest,
    variables: &Variables,
) -> Result<(), Rejection> {
    if environment.write_only.is_empty() {
        return Ok(());
    }
    let shown = |variables: &Variables| manifest.interpolate(variables).map(without_private_parts);
    let actual = shown(variables);
    let mut names = environment
        .write_only
        .iter()
        .filter(|name| variables.contains_key(*name));
    match names.find(|name| actual != shown(&variables.update((*name).clone(), PLACEHOLDER.into())))
    {
        None => Ok(()),
        Some(name) => {
            let message = format!(
                "the manifest uses the write-only variable {name} in a key that users can see"
            );
            Err(Rejection::new(Code::InvalidValue, message).hint(
                "use it only in environment, configs and build.args, or use another variable",
            ))
        }
    }
}

fn without_private_parts(mut manifest: Manifest) -> Manifest {
    manifest.environment = Default::default();
    manifest.configs.clear();
    for service in manifest.services.values_mut() {
        service.environment = Default::default();
        service
            .build
            .iter_mut()
            .for_each(|build| build.args.clear());
    }
    manifest
}
