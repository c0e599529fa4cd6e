//! Which build `fleet promote --from` takes.

use super::{reference, timers::active_release};
use crate::{
    Rejection, Remedy, State,
    ids::{BuildId, EnvironmentKey},
    manifest::variable_names_in,
    rejection::Code,
};

/// Returns the build that runs in `source`.
///
/// # Errors
/// If none has settled there, or it contains values that `target` sets differently.
pub fn build_from<'a>(
    state: &'a State,
    source: &EnvironmentKey,
    target: &EnvironmentKey,
) -> Result<&'a BuildId, Rejection> {
    reference::environment(state, source)?;
    let (from, EnvironmentKey { app, name }) = (&source.name, target);
    if source == target {
        return Err(Rejection::new(
            Code::InvalidValue,
            format!("{from} is both the source and the target"),
        )
        .hint("name the target with -e"));
    }
    if state.is_rolling(source) {
        return Err(Rejection::new(
            Code::RolloutInProgress,
            format!("a deploy in {from} has not ended, and may still be rolled back"),
        )
        .hint(format!("wait for it: fleet apps wait -e {from} -a {app}")));
    }
    let found =
        active_release(state, source).and_then(|it| Some((it, state.builds.get(&it.build)?)));
    let (loaded, build) = found.ok_or_else(|| {
        Rejection::new(
            Code::NothingActive,
            format!("no release is active in {from}"),
        )
        .hint(format!("deploy one: fleet deploy -e {from} -a {app}"))
    })?;
    let variables = &reference::environment(state, target)?.variables;
    let in_images = build
        .manifest
        .services
        .values()
        .flat_map(|it| &it.image)
        .flat_map(|it| variable_names_in(it));
    let mut names = build.outdated_variables(variables);
    // fleet 0.4.0 has not recorded the values of secrets.
    let secrets = build.dockerfiles().flat_map(|it| {
        let names = it.secrets.iter();
        names.filter(move |name| !it.variables.contains_key(*name))
    });
    let unrecorded = in_images.chain(secrets.map(String::as_str));
    names.extend(unrecorded.filter(|it| loaded.variables.get(*it) != variables.get(*it)));
    if names.is_empty() {
        return Ok(&build.id);
    }
    let (label, names) = (&build.name, Vec::from_iter(names).join(", "));
    let message = format!("build {label} contains values that {name} sets differently: {names}");
    let advice =
        format!("build its source again: fleet deploy -e {name} -a {app}; or run it as it is");
    let promote = Remedy::Promote(target.clone(), build.id.to_string());
    Err(Rejection::new(Code::InUse, message).remedy(&advice, promote))
}
