//! `Builds.Check`: finds the problems that show before a build's source is uploaded.

use fleet_blobs::archive::Listing;
use fleet_manifest::Report;
use fleet_model::{
    Rejection, State,
    command::Code,
    ids::{Digest, EnvironmentKey},
    manifest::{Service, variable_names_in},
    rules::images::BuildInput,
};
use fleet_proto::v1;
use tonic::Status;

use super::images;
use crate::{api::resolve, context::Context};

const MANIFEST_HINT: &str = "see docs/reference/manifest.md";

/// The maximum number of problems in a response. A manifest of 1 MiB can have more than fit in a
/// message.
const MAX_PROBLEMS: usize = 1000;

pub(super) fn check(
    context: &Context,
    state: &State,
    request: v1::CheckBuildRequest,
) -> Result<v1::CheckBuildResponse, Status> {
    let app = resolve::app(state, &request.app)?;
    let environment = &resolve::environment_or_default(state, app.as_str(), &request.environment)?;
    let options = &images::options(request.options)?;
    let mut listing = Listing::default();
    for file in &request.files {
        listing.add_file(file.as_bytes());
    }
    for directory in &request.directories {
        listing.add_directory(directory.as_bytes());
    }
    let report = fleet_manifest::report(&request.manifest_path, &request.manifest);
    let mut problems = manifest_problems(&request.manifest_path, &report);
    // Skip services whose `command`, `image` or `build` failed to parse, or whose build path
    // contains variables, because they would get misleading errors. Skip none if `options.source`
    // supplies an image in place of their builds.
    let mut manifest = report.manifest.clone();
    manifest.services.retain(|name, service| {
        let is_dropped = |key| report.is_key_dropped(name, key);
        options.source.is_some()
            || !(has_variable_paths(service)
                || ["command", "image", "build"].into_iter().any(is_dropped))
    });
    if !manifest.services.is_empty() {
        let input = BuildInput {
            environment,
            manifest: &manifest,
            tree: &listing,
            options,
        };
        problems.extend(images::select_valid(state, &input).problems);
    }
    let mut problems: Vec<_> = problems.into_iter().map(|one| to_api(one, "")).collect();
    if request.deploy {
        problems.extend(promotion_problems(state, environment, &report));
    }
    problems.truncate(MAX_PROBLEMS);
    let layers = images::new_layers(context, state, options).into_iter();
    Ok(v1::CheckBuildResponse {
        problems,
        missing_layers: layers.map(Digest::to_string).collect(),
    })
}

/// Returns the errors of a manifest in the order of its lines.
pub(super) fn manifest_problems(path: &str, report: &Report) -> Vec<Rejection> {
    let mut errors: Vec<_> = report.errors.iter().collect();
    errors.sort_by_key(|error| (error.at.line, error.at.column));
    let problem = |error| Rejection::new(Code::InvalidValue, format!("{path}: {error}"));
    let mut problems: Vec<_> = errors.into_iter().map(problem).collect();
    if let Some(last) = problems.last_mut() {
        last.hint = Some(MANIFEST_HINT.to_owned());
    }
    problems
}

/// Returns the problems that would prevent starting a release of this manifest.
fn promotion_problems(
    state: &State,
    key: &EnvironmentKey,
    report: &Report,
) -> Vec<v1::BuildProblem> {
    let Some(environment) = state.environments.get(key) else {
        return Vec::new();
    };
    let mut manifest = report.manifest.clone();
    // Avoid follow-up errors from keys that failed to parse. Health checks need `port`, and the
    // defaults in `environment` can satisfy required variables.
    let services = &mut manifest.services;
    services.retain(|name, _| !report.is_key_dropped(name, "environment"));
    for (_, service) in services
        .iter_mut()
        .filter(|(name, _)| report.is_key_dropped(name, "port"))
    {
        (service.liveness, service.startup) = (None, None);
    }
    let mut problems = Vec::new();
    for message in manifest.all_unsupported() {
        let problem = Rejection::new(Code::Unsupported, message).hint(MANIFEST_HINT);
        problems.push(to_api(problem, Code::Unsupported.as_str()));
    }
    let missing = manifest.missing_variables(&environment.variables);
    if !missing.is_empty() {
        let EnvironmentKey { app, name } = key;
        let (names, pairs) = (missing.join(", "), missing.join("=VALUE "));
        let message = format!("the manifest needs variables that are not set: {names}");
        let problem = Rejection::new(Code::MissingVariables, message).hint(format!(
            "set them: fleet env set {pairs}=VALUE -a {app} -e {name}"
        ));
        problems.push(to_api(problem, Code::MissingVariables.as_str()));
    } else if let Err(message) = manifest.interpolate(&environment.variables) {
        let problem = Rejection::new(Code::InvalidValue, message);
        problems.push(to_api(
            problem.hint("set the variable: fleet env set NAME=VALUE"),
            "",
        ));
    }
    problems
}

/// Returns whether the path of a build's directory or Dockerfile (`build.manifest`) contains
/// variables. The client cannot resolve such a path, so `Builds.Create` checks it later, in the
/// archive.
fn has_variable_paths(service: &Service) -> bool {
    let builds = service.build.iter();
    let mut names = builds
        .flat_map(|build| variable_names_in(&build.path).chain(variable_names_in(&build.manifest)));
    names.next().is_some()
}

fn to_api(problem: Rejection, code: &str) -> v1::BuildProblem {
    v1::BuildProblem {
        message: problem.message,
        hint: problem.hint.unwrap_or_default(),
        // If not empty, the build is possible, but deploying its release would be refused with this
        // code.
        refusal: code.to_owned(),
    }
}
