//! The status of previews, and when they begin and end.

mod restrictions;

pub use self::restrictions::external_databases;
pub(crate) use self::restrictions::{restrict, started_services};
use super::timers::active_release;
use crate::{
    State, Time,
    app::{
        environment::Environment,
        preview::{LIFETIME, Origin, Previews, Pull, Status},
        rollout::Phase,
    },
    build::{
        BuildStatus,
        git::{Attempt, BranchName},
    },
    ids::{AppName, EnvironmentKey},
    time::Millis,
};

/// The client removes a rehearsal. This limit is for a client that was killed.
const REHEARSAL_LIFETIME: Millis = Millis::seconds(3_600);

#[must_use]
pub fn of_app<'a>(state: &'a State, app: &AppName) -> Option<&'a Previews> {
    state.apps.get(app)?.previews.as_ref()
}

#[must_use]
pub fn name_of_pull(number: u64) -> String {
    format!("pr-{number}")
}

#[must_use]
pub fn of_pull<'a>(state: &'a State, app: &AppName, number: u64) -> Option<&'a Environment> {
    let key = EnvironmentKey {
        app: app.clone(),
        name: crate::ids::EnvironmentName::parse(&name_of_pull(number)).ok()?,
    };
    state.environments.get(&key).filter(|it| {
        it.preview
            .as_ref()
            .is_some_and(|it| it.origin == Origin::PullRequest(number))
    })
}

pub(crate) fn has_room(state: &State, app: &AppName) -> bool {
    let count = state
        .environments_of(app)
        .filter(|it| it.preview.is_some() && it.rehearsed().is_none())
        .count();
    of_app(state, app).is_some_and(|it| count < it.settings.limit as usize)
}

/// Whether the commit of a pull request can go to its preview now.
pub(crate) fn can_start(state: &State, app: &AppName, number: u64, pull: &Pull) -> bool {
    pull.is_open
        && pull.is_due
        && !state.is_deleting(app)
        && of_pull(state, app, number).map_or_else(|| has_room(state, app), |it| !it.destroying)
}

/// Returns when a preview is removed, and why. One that a user has protected or made the default stays.
#[must_use]
pub fn end(state: &State, environment: &Environment) -> Option<(Time, &'static str)> {
    let (preview, key) = (environment.preview.as_ref()?, &environment.key);
    if environment.destroying
        || environment.settings.protected
        || state.apps.get(&key.app)?.default_environment == key.name
    {
        return None;
    }
    let used = state
        .rollouts
        .get(key)
        .map_or(preview.renewed, |it| it.since.max(preview.renewed));
    let is_closed = |number| {
        of_app(state, &key.app)
            .and_then(|it| it.pulls.get(number))
            .is_some_and(|it| !it.is_open)
    };
    match &preview.origin {
        Origin::PullRequest(number) if is_closed(number) => {
            Some((used, "its pull request was closed"))
        }
        // Copying the data has its own time limits.
        Origin::Rehearsal(_)
            if environment.cloning.is_some() && environment.clone_failure().is_none() =>
        {
            None
        }
        Origin::Rehearsal(_) => Some((
            used.max(environment.updated).plus(REHEARSAL_LIFETIME),
            "it was abandoned",
        )),
        _ => Some((used.plus(LIFETIME), "it has expired")),
    }
}

/// Returns the status of a pull request's preview, and the reason if it has failed.
#[must_use]
pub fn pull_status(
    state: &State,
    app: &AppName,
    number: u64,
    pull: &Pull,
) -> (Status, Option<String>) {
    let environment = of_pull(state, app, number);
    match (environment, pull.is_open) {
        (None, false) => (Status::Removed, None),
        (None, _) if pull.is_due && !has_room(state, app) => (Status::Queued, None),
        (_, true) if pull.is_due => (Status::Deploying, None),
        _ if pull.failure.is_some() => (Status::Failed, pull.failure.clone()),
        _ => environment.map_or((Status::Removed, None), |it| status(state, it)),
    }
}

/// The same for any preview.
#[must_use]
pub fn status(state: &State, environment: &Environment) -> (Status, Option<String>) {
    let (key, failed) = (&environment.key, |reason: &str| {
        (Status::Failed, Some(reason.to_owned()))
    });
    let repository = state.repositories.get(&key.app);
    let tracker = repository.and_then(|it| it.trackers.get(&key.name));
    let branch = repository
        .zip(tracker)
        .and_then(|(all, it)| all.branches.get(&it.branch));
    if environment.destroying {
        return (Status::Removed, None);
    }
    if let Some(reason) = environment.clone_failure() {
        return failed(reason);
    }
    if environment.cloning.is_some()
        || state.is_rolling(key)
        || tracker.is_some_and(|it| it.queued.is_some())
        || branch.is_some_and(|it| it.fetch_request.is_some() || !it.pending.is_empty())
    {
        return (Status::Deploying, None);
    }
    let (running, fetched) = (
        active_release(state, key).and_then(|it| state.builds.get(&it.build)),
        branch.and_then(|it| it.fetched.as_ref()),
    );
    if running.is_some_and(|it| fetched.is_none() || it.commit.as_ref() == fetched) {
        return (Status::Ready, None);
    }
    let releases = state.releases_of(key);
    let build = releases
        .filter_map(|it| state.builds.get(it.build.as_ref()?))
        .max_by_key(|it| it.id.index());
    match (
        build.map(|it| &it.status),
        tracker.and_then(|it| it.last.as_ref()),
        state.rollouts.get(key).map(|it| &it.phase),
    ) {
        // A user has deployed other code.
        _ if running.is_some() && running.map(|it| &it.id) == build.map(|it| &it.id) => {
            (Status::Ready, None)
        }
        (Some(BuildStatus::Failed { reason }), ..) => failed(&reason.to_string()),
        (_, Some((_, Attempt::Refused(reason))), _) | (.., Some(Phase::Failed { reason })) => {
            failed(reason)
        }
        _ if running.is_some() => (Status::Ready, None),
        _ => (Status::Empty, None),
    }
}

/// Returns the branch of the remote repository that a tracked name stands for.
#[must_use]
pub fn remote_branch<'a>(
    state: &'a State,
    app: &AppName,
    tracked: &'a BranchName,
) -> &'a BranchName {
    let pull = tracked
        .pull_number()
        .and_then(|number| of_app(state, app)?.pulls.get(&number));
    pull.map_or(tracked, |it| &it.head.branch)
}
