//! Loads or deploys the queued build of an environment that tracks a Git branch.

use std::sync::Arc;

use crate::{
    Detail, Rejection, State,
    build::git::{Action, Attempt, Repository, Tracker},
    cluster::event,
    command::{Code, data_use::EmptyStart::Refuse, load, promotion},
    ids::{BuildId, EnvironmentKey},
    rules::{pushes::can_start, reference},
};

/// Loads or deploys the build that a push has queued. If that is refused, the refusal is recorded
/// and `Ok` is returned, because an error would leave the build queued, and the leader would
/// propose this command again.
pub(super) fn start(
    state: &mut State,
    key: &EnvironmentKey,
    repository: &mut Repository,
) -> Result<(), Rejection> {
    let stale = || Rejection::stale(format_args!("environment {key}"));
    let tracker = repository.trackers.get_mut(&key.name);
    let tracker = tracker
        .filter(|t| can_start(state, key, t))
        .ok_or_else(stale)?;
    let (build, user) = tracker.queued.take().ok_or_else(stale)?;
    let result = atomically(state, |state| attempt(state, key, tracker, &build, &user));
    let attempt = result.unwrap_or_else(|rejection| {
        let name = state
            .builds
            .get(&build)
            .map_or(build.to_string(), |b| b.name.clone());
        let hint = rejection
            .hint
            .map_or(String::new(), |hint| format!(" ({hint})"));
        let message = format!(
            "release {name} was not started in {}: {}{hint}",
            key.name, rejection.message
        );
        let event = event::release::not_started(&rejection.message, message.clone());
        state.record(&user, Some(key), name, event);
        Attempt::Refused(message)
    });
    if let Attempt::Loading(release) = &attempt
        && let Some(earlier) = tracker.loaded.replace(release.clone())
        && state
            .releases
            .get(&earlier)
            .is_some_and(|r| r.known_good_at.is_none())
        && state
            .environments
            .get(key)
            .is_some_and(|e| e.active.as_ref() != Some(&earlier))
    {
        // Unload the release of the previous push, unless it is active or has been active and
        // healthy; otherwise every push would add frontends. The error is ignored, because a user
        // may have unloaded it already.
        let _ = atomically(state, |state| {
            load::unload(state, key, earlier.as_str(), &user)
        });
    }
    tracker.last = Some((build, attempt));
    Ok(())
}

fn attempt(
    state: &mut State,
    key: &EnvironmentKey,
    tracker: &Tracker,
    build: &BuildId,
    user: &Arc<str>,
) -> Result<Attempt, Rejection> {
    let detail = if tracker.action == Action::Load {
        load::load(state, key, build.as_str(), Refuse, user)?
    } else {
        let active = reference::environment(state, key)?.active.as_ref();
        let active = active.and_then(|id| state.releases.get(id)?.build.as_ref());
        if active.is_some_and(|active| active.index() > build.index()) {
            return Err(Rejection::new(Code::Stale, "a newer build is active"));
        }
        promotion::promote(
            state,
            key,
            promotion::Promotion {
                reference: Some(build.to_string()),
                ..Default::default()
            },
            user,
        )?
    };
    match detail {
        Detail::Loaded { release, .. } => Ok(Attempt::Loading(release)),
        Detail::Rollout { id, .. } => Ok(Attempt::Deploying(id)),
        _ => Err(Rejection::stale(format_args!("environment {key}"))),
    }
}

/// Runs `change`, and restores the state if it fails.
pub(in crate::command) fn atomically<T>(
    state: &mut State,
    change: impl FnOnce(&mut State) -> Result<T, Rejection>,
) -> Result<T, Rejection> {
    let before = state.clone();
    change(state).inspect_err(|_| *state = before)
}
