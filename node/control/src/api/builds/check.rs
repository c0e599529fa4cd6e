//! `Builds.Check`: finds the problems that show before a build's source is uploaded.

use std::collections::BTreeMap;

use fleet_manifest::{Paths, Report, text::without_mark};
use fleet_model::{
    Rejection, State,
    app::environment::Environment,
    command::Code,
    ids::{Digest, EnvironmentKey},
    rules::{privileges, write_only},
    status::removals::Removals,
};
use fleet_proto::v1;
use tonic::Status;

use super::{added, blind, images};
use crate::{api::Api, api::resolve};

/// The maximum number of problems in a response. A manifest of 1 MiB can have more than fit in a
/// message.
const MAX_PROBLEMS: usize = 1000;

pub(super) fn check(
    api: &Api,
    state: &State,
    request: v1::CheckBuildRequest,
) -> Result<v1::CheckBuildResponse, Status> {
    let app = resolve::app(state, &request.app)?;
    let environment = &resolve::environment_or_default(state, app.as_str(), &request.environment)?;
    let state = &with_variables(state, environment, request.variables);
    let options = &images::options(request.options)?;
    let paths = Paths {
        files: &request.files,
        directories: &request.directories,
    };
    let added = added::select(state, environment, &[], &[])?;
    let text = without_mark(&request.manifest);
    let (text, _) = added::apply(&request.manifest_path, &text, &added)?;
    let report = fleet_manifest::report(&request.manifest_path, &text);
    let problems_in = |state: &State| {
        let mut problems = report.problems(&request.manifest_path);
        problems.extend(report.select(state, environment, &paths, options).problems);
        let mut problems: Vec<_> = problems.into_iter().map(|one| to_api(one, "")).collect();
        if request.deploy {
            problems.extend(promotion_problems(state, environment, &report));
        }
        problems.truncate(MAX_PROBLEMS);
        problems
    };
    let mut problems = problems_in(state);
    if let Some(harmless) = blind::state(api, state, environment)
        .as_ref()
        .map(problems_in)
    {
        for problem in problems.iter_mut().filter(|it| !harmless.contains(it)) {
            (problem.message, problem.hint) = (blind::MESSAGE.into(), blind::HINT.into());
        }
    }
    if problems.is_empty() && !api.is_cluster_admin() {
        privileges::check(state, &app, &report.manifest).map_err(|refusal| api.refuse(refusal))?;
    }
    let target = state
        .environments
        .get(environment)
        .filter(|_| request.deploy);
    let removals = target.and_then(|it| removals(state, it, &report).warning());
    let layers = images::new_layers(api, state, options).into_iter();
    Ok(v1::CheckBuildResponse {
        problems,
        removals: removals.unwrap_or_default(),
        applied_variables: true,
        missing_layers: layers.map(Digest::to_string).collect(),
    })
}

/// The request lacks the crontabs of the source, so their timers are assumed to stay.
fn removals(state: &State, environment: &Environment, report: &Report) -> Removals {
    let mut manifest = report.manifest.clone();
    let active = environment
        .active
        .as_ref()
        .and_then(|id| state.releases.get(id));
    if let Some(active) = active.and_then(|it| state.builds.get(it.build.as_ref()?)) {
        let declared = fleet_manifest::report("fleet.yml", &active.manifest.text)
            .manifest
            .timers;
        let all = active.manifest.timers.clone().into_iter();
        manifest
            .timers
            .extend(all.filter(|(name, _)| !declared.contains_key(name)));
    }
    Removals::before_build(state, &environment.key, &manifest, &environment.variables)
}

fn with_variables(
    state: &State,
    key: &EnvironmentKey,
    variables: BTreeMap<String, String>,
) -> State {
    let mut state = state.clone();
    if let Some(environment) = state.environments.get_mut(key) {
        environment.variables.extend(variables);
    }
    state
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
    let manifest = report.checkable_manifest();
    let unsupported = report.unsupported().into_iter();
    let mut problems: Vec<_> = unsupported
        .map(|problem| to_api(problem, Code::Unsupported.as_str()))
        .collect();
    let missing = manifest.missing_variables(&environment.variables);
    if !missing.is_empty() {
        let EnvironmentKey { app, name } = key;
        let (names, pairs) = (missing.join(", "), missing.join("=VALUE "));
        let message = format!("the manifest needs variables that are not set: {names}");
        let problem = Rejection::new(Code::MissingVariables, message).hint(format!(
            "set them: fleet env set {pairs}=VALUE -a {app} -e {name}"
        ));
        problems.push(to_api(problem, Code::MissingVariables.as_str()));
    } else if let Err(problem) = write_only::check(environment, &manifest, &environment.variables) {
        problems.push(to_api(problem, ""));
    } else if let Err(message) = manifest.interpolate(&environment.variables) {
        let problem = Rejection::new(Code::InvalidValue, message);
        problems.push(to_api(
            problem.hint("set the variable: fleet env set NAME=VALUE"),
            "",
        ));
    }
    problems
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
