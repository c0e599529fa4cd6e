//! Keeps the values of write-only variables out of the parts of a manifest that users can see.

use crate::{
    Rejection,
    app::environment::Environment,
    manifest::{Manifest, Variables},
    rejection::Code,
};

/// Stands for the value of a write-only variable.
pub const PLACEHOLDER: &str = "****";

/// Returns `text` with [`PLACEHOLDER`] for each write-only value among `variables`.
#[must_use]
pub fn mask(environment: &Environment, variables: &Variables, text: &str) -> String {
    let mut values: Vec<_> = environment
        .write_only
        .iter()
        .filter_map(|name| variables.get(name))
        .collect();
    // One value can contain another.
    values.sort_by_key(|value| usize::MAX - value.len());
    values.retain(|value| !value.is_empty());
    values.into_iter().fold(text.to_owned(), |text, value| {
        text.replace(&**value, PLACEHOLDER)
    })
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
