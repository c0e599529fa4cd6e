//! Lists the log groups of an app. A log group is a named log of a release, such as that of one
//! service, its build or its autoscaling.

use std::collections::{BTreeMap, BTreeSet};

use fleet_model::{State, Time, app::environment::Environment, ids::ReleaseId, rules::reference};
use fleet_proto::{
    internal::{StoredLogGroup, node_logs_client::NodeLogsClient},
    v1,
};
use futures::future::join_all;
use tonic::Status;

use super::{autoscaling, builds, workers};
use crate::{
    api::Api,
    api::{instant, page, resolve},
    errors::rejected,
    leader::logs::to_wire,
};

/// The groups of one environment. A group appears once for each worker or build that has it.
pub(super) struct Groups {
    pub(super) groups: Vec<StoredLogGroup>,
    /// One message for each worker that did not respond.
    pub(super) missing: Vec<String>,
}

pub(super) async fn stored(api: &Api, state: &State, environment: &Environment) -> Groups {
    let list = |channel| async move {
        let mut client = NodeLogsClient::new(channel);
        client.list_groups(to_wire(environment)).await
    };
    let (mut groups, mut missing) = (builds::groups(state, &environment.key), Vec::new());
    for (node, response) in workers::call_all(api, state, list).await {
        match response {
            Ok(response) => groups.extend(response.groups),
            Err(reason) => missing.push(format!("node {node}: {reason}")),
        }
    }
    Groups { groups, missing }
}

pub(super) async fn list(
    api: &Api,
    request: v1::ListLogsRequest,
) -> Result<v1::ListLogsResponse, Status> {
    let state = api.read(request.stale).await?;
    let app = resolve::app(&state, &request.app)?;
    let environments: Vec<_> = match request.environment.as_str() {
        "" => state.environments_of(&app).collect(),
        name => vec![resolve::existing_environment(&state, app.as_str(), name)?],
    };
    let listed = join_all(environments.iter().map(|e| stored(api, &state, e))).await;
    let (mut rows, mut missing) = (Vec::new(), BTreeSet::new());
    for (environment, listed) in environments.into_iter().zip(listed) {
        match combine(&state, environment, listed.groups, &request.release) {
            Ok(groups) => rows.extend(groups),
            // The release may be in another environment.
            Err(_) if request.environment.is_empty() => {}
            Err(unknown) => return Err(unknown),
        }
        missing.extend(listed.missing);
    }
    let key = |g: &v1::LogGroup| format!("{}\u{1}{}\u{1}{}", g.environment, g.release, g.group);
    let rows = rows.into_iter().map(|group| (key(&group), group));
    let (groups, next_page_token) = page::paginate(rows, request.page_size, &request.page_token);
    Ok(v1::ListLogsResponse {
        groups,
        next_page_token,
        missing: missing.into_iter().collect(),
    })
}

/// Returns one row for each release name and group, sorted, including the autoscaling logs. If
/// `release` is not empty, returns only the rows of that release.
fn combine(
    state: &State,
    environment: &Environment,
    mut stored: Vec<StoredLogGroup>,
    release: &str,
) -> Result<Vec<v1::LogGroup>, Status> {
    let mut scaled = autoscaling::groups(state);
    scaled.retain(|(key, _), _| *key == environment.key);
    if !release.is_empty() {
        let name = autoscaling::release(state, &environment.key, release).ok();
        let ids = match release_ids(state, environment, &stored, release) {
            Err(unknown) if name.is_none() => return Err(unknown),
            ids => ids.unwrap_or_default(),
        };
        stored.retain(|group| ids.contains(&group.release_id));
        scaled.retain(|(_, release), _| Some(release) == name.as_ref());
    }
    let mut spans = BTreeMap::new();
    for ((_, release), span) in scaled {
        spans.insert((release, autoscaling::GROUP.to_owned()), span);
    }
    for group in stored {
        let (first, last) = (Time(group.first_us / 1_000), Time(group.last_us / 1_000));
        let span = spans.entry((group.release_name, group.group)).or_default();
        *span = Some(span.map_or((first, last), |(a, b)| (a.min(first), b.max(last))));
    }
    let rows = spans
        .into_iter()
        .map(|((release, group), span)| v1::LogGroup {
            environment: environment.key.name.to_string(),
            release,
            group,
            first: span.map(|(first, _)| instant(first)),
            last: span.map(|(_, last)| instant(last)),
        });
    Ok(rows.collect())
}

/// Returns the ids of the releases that `name` refers to. For a build without a release, such as a
/// failed one, this is the id of the build. That id selects the build's log, and no line that a
/// worker stores.
pub(super) fn release_ids(
    state: &State,
    environment: &Environment,
    stored: &[StoredLogGroup],
    name: &str,
) -> Result<Vec<String>, Status> {
    let is_commit_of = |g: &StoredLogGroup| reference::is_longer_hash(state, name, &g.release_name);
    let named = stored
        .iter()
        .filter(|g| g.release_name == name || g.release_id == name || is_commit_of(g));
    let mut ids: BTreeSet<_> = named.map(|group| group.release_id.clone()).collect();
    if let Ok(loaded) = reference::loaded(state, environment, name) {
        ids.insert(loaded.release.to_string());
    }
    if ids.is_empty() {
        ids.insert(match reference::release(state, environment, name) {
            Ok(release) => release.to_string(),
            // The name is ambiguous, so return every release that it may mean.
            Err(ambiguous)
                if ambiguous
                    .candidates
                    .iter()
                    .any(|id| ReleaseId::parse(id).is_some()) =>
            {
                return Ok(ambiguous.candidates);
            }
            Err(unknown) => {
                let build = reference::build(state, &environment.key.app, name);
                build.map_err(|_| rejected(unknown))?.id.to_string()
            }
        });
    }
    Ok(ids.into_iter().collect())
}
