//! Resolves the names in a request for logs. Logs outlive frontends and releases, so a name that
//! the state does not know is looked up in the log groups that the workers store.

use std::collections::BTreeSet;

use fleet_model::{
    Rejection, State, app::environment::Environment, command::Code, ids::FrontendId,
};
use fleet_proto::{
    internal::{ReadLogRequest, StoredLogGroup},
    v1,
};
use tonic::Status;

use super::{builds, groups};
use crate::{
    api::Api,
    api::resolve,
    errors::{invalid, not_found, rejected},
    leader::logs::to_wire,
};

pub(super) async fn for_request(
    api: &Api,
    state: &State,
    request: &v1::ReadLogsRequest,
) -> Result<ReadLogRequest, Status> {
    if let Err(error) = fleet_logs::pattern(&request.grep) {
        let hint = "to search for plain text, use --filter";
        return Err(invalid(error.to_string(), hint));
    }
    let environment = select_environment(state, request)?;
    // The state may be enough to resolve the names. A release given by name or id always needs the
    // workers, because it can match earlier releases, which only they know.
    if matches!(request.release.as_str(), "" | "active" | "previous")
        && let Ok(filter) = filter(state, environment, &[], request)
    {
        return Ok(filter);
    }
    let stored = groups::stored(api, state, environment).await;
    filter(state, environment, &stored.groups, request)
}

/// Returns the environment to read. `request.target` names a service, a log group, a frontend or a
/// job. If it is a frontend or job and the request names no environment, the environment of that
/// process is used.
fn select_environment<'a>(
    state: &'a State,
    request: &v1::ReadLogsRequest,
) -> Result<&'a Environment, Status> {
    let app = resolve::app(state, &request.app)?;
    let named = resolve::existing_environment(state, app.as_str(), &request.environment)?;
    if !request.environment.is_empty() || services(state, named).contains(&*request.target) {
        return Ok(named);
    }
    let target_environment = split_process(&request.target).and_then(|(_, id)| {
        let key = fleet_model::rules::session::Process::by_id(state, id)
            .ok()?
            .environment();
        state.environments.get(key).filter(|_| key.app == app)
    });
    Ok(target_environment.unwrap_or(named))
}

/// Splits a name such as `web-12` into the service and the id of the frontend or job.
fn split_process(name: &str) -> Option<(&str, FrontendId)> {
    let (service, id) = name.rsplit_once('-')?;
    Some((service, FrontendId(id.parse().ok()?)))
}

fn services<'a>(state: &'a State, environment: &'a Environment) -> BTreeSet<&'a str> {
    builds::releases_with_builds(state, &environment.key)
        .flat_map(|(_, build)| build.manifest.services.keys())
        .map(|name| name.as_str())
        .collect()
}

fn filter(
    state: &State,
    environment: &Environment,
    stored: &[StoredLogGroup],
    request: &v1::ReadLogsRequest,
) -> Result<ReadLogRequest, Status> {
    let micros = |at: v1::Instant| at.unix_ms.saturating_mul(1_000).max(1);
    let mut filter = ReadLogRequest {
        environment: Some(to_wire(environment)),
        group: request.group.clone(),
        since_us: request.since.map_or(0, micros),
        until_us: request.until.map_or(0, micros),
        grep: request.grep.clone(),
        ..ReadLogRequest::default()
    };
    if !request.release.is_empty() {
        filter.release_ids = groups::release_ids(state, environment, stored, &request.release)?;
    }
    let services = services(state, environment);
    let timers: BTreeSet<_> = builds::releases_with_builds(state, &environment.key)
        .flat_map(|(_, build)| build.manifest.timers.keys())
        .map(|name| format!("timer-{name}"))
        .collect();
    let resources = state.visible_resources(&environment.key);
    let resources: Vec<_> = resources.map(|resource| resource.service_name()).collect();
    let mut groups = services.clone();
    groups.extend(resources.iter().map(String::as_str));
    groups.extend(timers.iter().map(String::as_str));
    groups.extend(stored.iter().map(|group| group.group.as_str()));
    groups.extend([builds::GROUP, "run"]);
    if !request.group.is_empty() && !groups.contains(&*request.group) {
        let message = format!("there is no log group {:?}", request.group);
        let hint = format!("list them: fleet log list {}", environment.key.name);
        return Err(not_found("UNKNOWN_LOG", message, &hint));
    }
    let target = request.target.as_str();
    if target.is_empty() || services.contains(target) {
        filter.service = target.to_owned();
    } else if request.group.is_empty() && groups.contains(target) {
        filter.group = target.to_owned();
    } else if let Some((service, id)) = split_process(target)
        && groups.contains(service)
    {
        (filter.service, filter.process) = (service.to_owned(), Some(id.0));
    } else {
        let kind = format!("service or frontend of {}", environment.key.name);
        let unknown = Rejection::unknown(Code::UnknownService, &kind, target, groups.into_iter());
        return Err(rejected(unknown));
    }
    Ok(filter)
}
