//! Builds the receipts that mutations return. A receipt has the log index of the command and tells
//! the client what it can wait for.

use fleet_model::{
    Detail, State,
    app::release::Release,
    ids::{AppName, BuildId, EnvironmentKey, ReleaseId},
    rules::sleep,
    status::{manifest_files, notes, removals::Removals, variables},
};
use fleet_proto::v1::{Receipt, WaitGoal, WaitTarget};

use super::or_empty;
use crate::context::CommandOutcome;

pub(super) fn new(outcome: &CommandOutcome) -> Receipt {
    Receipt {
        log_index: outcome.index,
        repeated_request: outcome.repeated,
        ..Receipt::default()
    }
}

pub(super) fn of_app(outcome: &CommandOutcome, app: &AppName) -> Receipt {
    let app = app.to_string();
    Receipt {
        app,
        ..new(outcome)
    }
}

pub(super) fn of_environment(outcome: &CommandOutcome, key: &EnvironmentKey) -> Receipt {
    let mut receipt = of_app(outcome, &key.app);
    receipt.environment = key.name.to_string();
    receipt
}

/// Returns a receipt that lets the client wait until the environment reaches `goal`.
pub(super) fn with_goal(outcome: &CommandOutcome, key: &EnvironmentKey, goal: WaitGoal) -> Receipt {
    let mut receipt = of_environment(outcome, key);
    receipt.wait = Some(wait(goal, key, "", 0, outcome.index));
    receipt
}

/// Returns a receipt that lets the client wait until the release in `outcome` reaches `goal`.
pub(super) fn of_release(
    outcome: &CommandOutcome,
    key: &EnvironmentKey,
    goal: WaitGoal,
) -> Receipt {
    let (release_id, release, rollout) = match &outcome.detail {
        Detail::Loaded { release, name } => (release.to_string(), name.clone(), 0),
        Detail::Rollout { id, release, name } => (or_empty(release.as_ref()), name.clone(), id.0),
        _ => Default::default(),
    };
    Receipt {
        wait: Some(wait(goal, key, &release_id, rollout, index_before(outcome))),
        release,
        release_id,
        ..of_environment(outcome, key)
    }
}

/// Returns what a client waits for after a command that has created a build.
pub(super) fn wait_for_build(outcome: &CommandOutcome, app: &AppName, id: &BuildId) -> WaitTarget {
    WaitTarget {
        goal: WaitGoal::BuildAvailable.into(),
        app: app.to_string(),
        release: id.to_string(),
        since_index: index_before(outcome),
        ..WaitTarget::default()
    }
}

/// Returns the log index before a command. Progress that is streamed from this index includes the
/// command's own events.
pub(super) fn index_before(outcome: &CommandOutcome) -> u64 {
    outcome.index.saturating_sub(1)
}

/// `release` is a release id or empty, and `rollout` is a rollout id or 0. The client receives the
/// progress after the log index `since_index`.
pub(super) fn wait(
    goal: WaitGoal,
    key: &EnvironmentKey,
    release: &str,
    rollout: u64,
    since_index: u64,
) -> WaitTarget {
    WaitTarget {
        goal: goal.into(),
        app: key.app.to_string(),
        environment: key.name.to_string(),
        release: release.to_owned(),
        rollout,
        since_index,
        ..WaitTarget::default()
    }
}

/// Like [`wait`], for a goal without a rollout. The progress includes the command's own events.
pub(super) fn wait_from(
    outcome: &CommandOutcome,
    goal: WaitGoal,
    key: &EnvironmentKey,
    release: &str,
) -> WaitTarget {
    wait(goal, key, release, 0, index_before(outcome))
}

/// Adds warnings, also as notices, which the API promises.
pub(super) fn warn(receipt: &mut Receipt, warnings: impl IntoIterator<Item = String>) {
    for warning in warnings {
        receipt.notices.push(warning.clone());
        receipt.warnings.push(warning);
    }
}

/// Adds a warning if the build of the receipt's release got other values as build arguments than the
/// release has. Only the variables for which `is_relevant` holds count.
pub(super) fn warn_of_outdated_build(
    receipt: &mut Receipt,
    state: &State,
    is_relevant: impl Fn(&str) -> bool,
) {
    let release = ReleaseId::parse(&receipt.release_id).and_then(|id| state.releases.get(&id));
    let warning = release.and_then(|release| {
        let build = state.builds.get(release.build.as_ref()?)?;
        let outdated = build.outdated_variables(&release.variables).into_iter();
        let names: Vec<_> = outdated.filter(|name| is_relevant(name)).collect();
        let EnvironmentKey { app, name } = &release.environment;
        (!names.is_empty()).then(|| {
            format!(
                "the image was built with another value of {}; to build it again: \
                 fleet deploy -a {app} -e {name}",
                names.join(", ")
            )
        })
    });
    warn(receipt, warning);
}

/// Adds what a switch to the release `to` undoes or removes. `before` is the state before it.
pub(super) fn note_switch(receipt: &mut Receipt, before: &State, to: Option<&ReleaseId>) {
    if let Some(to) = to {
        warn(receipt, notes::undone_variables(before, to));
        receipt.notices.extend(notes::omitted_variables(before, to));
    }
    if let Some(to) = to.and_then(|id| before.releases.get(id)) {
        note_manifest(receipt, before, to);
    }
}

/// For a release that its promotion has created, such as from the build of another environment.
pub(super) fn note_new_release(receipt: &mut Receipt, before: &State, to: &Release) {
    note_manifest(receipt, before, to);
    if let Some(build) = to.build.as_ref().and_then(|id| before.builds.get(id)) {
        warn(receipt, variables::of_build(before, &to.environment, build));
    }
}

fn note_manifest(receipt: &mut Receipt, before: &State, to: &Release) {
    let build = to.build.as_ref().and_then(|id| before.builds.get(id));
    warn(
        receipt,
        build.and_then(|it| manifest_files::switch(before, &to.environment, &it.manifest)),
    );
    warn(receipt, Removals::of_release(before, to).warning());
}

/// Warns of the services that have the minimum 0 and cannot sleep.
pub(super) fn warn_of_sleepless(receipt: &mut Receipt, state: &State, key: &EnvironmentKey) {
    if let Some(environment) = state.environments.get(key) {
        warn(receipt, sleep::warnings(state, environment));
    }
}
