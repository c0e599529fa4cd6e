//! Configures the previews of an app, follows its pull requests, and removes previews.

mod create;

use std::{collections::BTreeMap, sync::Arc};

use fleet_wire::Wire;

use super::{
    checks::find_app,
    environment,
    git::{self, GitChange},
};
use crate::{
    Detail, Rejection, State,
    app::preview::{Head, Origin, Previews, Pull, Reported, Settings, Status},
    build::git::{Action, BranchName},
    cluster::event,
    ids::{AppName, EnvironmentKey, EnvironmentName},
    rejection::Code,
    rules::{previews, reference},
};

const MAX_LIMIT: u32 = 200;
/// Further pull requests of an app are ignored.
const MAX_PULLS: usize = 500;

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum PreviewCommand {
    #[wire(1)]
    Enable(Settings),
    #[wire(2)]
    Disable,
    #[wire(3)]
    Create(String),
    /// Creates a rehearsal of `source` for the release or build `reference`.
    #[wire(4)]
    Rehearse {
        #[wire(1)]
        source: EnvironmentName,
        #[wire(2)]
        reference: String,
    },
    #[wire(5)]
    Destroy(EnvironmentName),
    /// Creates the preview of a pull request again, with new data.
    #[wire(6)]
    Reset(u64),
    /// From a webhook.
    #[wire(7)]
    RequestSync,
    /// From the leader: what has changed at the forge.
    #[wire(8)]
    Sync {
        #[wire(1)]
        open: BTreeMap<u64, Head>,
        #[wire(2)]
        closed: Vec<u64>,
    },
    /// From the leader.
    #[wire(9)]
    Reported(#[wire(1)] u64, #[wire(2)] Reported),
    /// From the leader. `None` after a success.
    #[wire(10)]
    ForgeFailed(#[wire(1)] Option<String>),
    /// From the planner.
    #[wire(11)]
    Start(u64),
    /// From the planner.
    #[wire(12)]
    Expire(EnvironmentName),
}

pub(super) fn apply(
    state: &mut State,
    app: &AppName,
    command: PreviewCommand,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    find_app(state, app)?;
    let key = |name| EnvironmentKey {
        app: app.clone(),
        name,
    };
    match command {
        PreviewCommand::Enable(settings) => configure(state, app, Some(settings), actor)?,
        PreviewCommand::Disable => configure(state, app, None, actor)?,
        PreviewCommand::Create(name) => create::preview(state, app, &name, Origin::Manual, actor)?,
        PreviewCommand::Rehearse { source, reference } => {
            return create::rehearsal(state, &key(source), &reference, actor);
        }
        PreviewCommand::Destroy(name) => destroy(
            state,
            &key(name),
            &format!("{actor} has destroyed it"),
            actor,
        )?,
        PreviewCommand::Reset(number) => {
            pull(state, app, number)?.is_due = true;
            if let Some(key) = previews::of_pull(state, app, number).map(|it| it.key.clone()) {
                destroy(state, &key, "it is being reset", actor)?;
            }
        }
        PreviewCommand::RequestSync => enabled(state, app)?.sync_request = state.index,
        PreviewCommand::Sync { open, closed } => sync(state, app, open, &closed, actor)?,
        PreviewCommand::Reported(number, reported) => {
            let is_removed = reported.status == Status::Removed;
            let pull = pull(state, app, number)?;
            pull.reported = Some(reported);
            if is_removed && !pull.is_open {
                enabled(state, app)?.pulls.remove(&number);
            }
        }
        PreviewCommand::ForgeFailed(reason) => {
            enabled(state, app)?.failure.clone_from(&reason);
            if let Some(reason) = reason {
                state.record_for_app(
                    actor,
                    app,
                    app.as_str(),
                    event::preview::failed(
                        &reason,
                        format!("a call to the forge failed: {reason}"),
                    ),
                );
            }
        }
        PreviewCommand::Start(number) => start(state, app, number, actor)?,
        PreviewCommand::Expire(name) => {
            let key = key(name);
            let end = state
                .environments
                .get(&key)
                .and_then(|it| previews::end(state, it));
            let (_, reason) = end
                .filter(|(at, _)| *at <= state.now)
                .ok_or_else(|| Rejection::stale("the preview"))?;
            destroy(state, &key, reason, actor)?;
        }
    }
    Ok(Detail::Done)
}

fn enabled<'a>(state: &'a mut State, app: &AppName) -> Result<&'a mut Previews, Rejection> {
    state
        .apps
        .get_mut(app)
        .and_then(|it| it.previews.as_mut())
        .ok_or_else(|| {
            Rejection::new(Code::NotReady, format!("previews are off for {app}"))
                .hint(format!("turn them on: fleet preview enable -a {app}"))
        })
}

fn pull<'a>(state: &'a mut State, app: &AppName, number: u64) -> Result<&'a mut Pull, Rejection> {
    enabled(state, app)?.pulls.get_mut(&number).ok_or_else(|| {
        Rejection::new(
            Code::UnknownEnvironment,
            format!("{app} has no open pull request {number}"),
        )
        .hint("list them: fleet preview list")
    })
}

fn configure(
    state: &mut State,
    app: &AppName,
    settings: Option<Settings>,
    actor: &Arc<str>,
) -> Result<(), Rejection> {
    settings.iter().try_for_each(|it| check(state, app, it))?;
    let message = format!(
        "previews of {app} are {}",
        if settings.is_some() { "on" } else { "off" }
    );
    if let Some(app) = state.apps.get_mut(app) {
        let url = |it: &Settings| it.forge.as_ref().map(|it| it.url.clone());
        // The numbers of another repository mean other pull requests.
        let before = app
            .previews
            .take()
            .filter(|it| url(&it.settings) == settings.as_ref().and_then(url));
        app.previews = settings.map(|settings| Previews {
            settings,
            sync_request: state.index,
            ..before.unwrap_or_default()
        });
    }
    state.record_for_app(
        actor,
        app,
        app.as_str(),
        event::preview::configured(message),
    );
    Ok(())
}

fn check(state: &State, app: &AppName, settings: &Settings) -> Result<(), Rejection> {
    let invalid = |message: String| Rejection::new(Code::InvalidValue, message);
    if !(1..=MAX_LIMIT).contains(&settings.limit)
        || settings.memory_bytes < super::scale::MIN_MEMORY
    {
        return Err(invalid(format!(
            "an app has 1 to {MAX_LIMIT} previews, and a frontend at least 4 MiB"
        )));
    }
    if let Some(domain) = &settings.domain
        && (crate::manifest::domain(&format!("{}.{domain}", "x".repeat(63))).is_err()
            || state.is_under_cluster_domain(domain))
    {
        return Err(invalid(format!(
            "{domain:?} is not a domain outside that of the cluster"
        ))
        .hint("give one such as previews.example.net"));
    }
    if let Some(name) = settings.template.clone() {
        let template = reference::environment(
            state,
            &EnvironmentKey {
                app: app.clone(),
                name,
            },
        )?;
        let databases = Vec::from_iter(previews::external_databases(
            template,
            None,
            &template.variables,
        ))
        .join(", ");
        if !databases.is_empty() && !settings.allows_external_databases {
            let message = format!(
                "the migrations of every branch would run in a database of {}: {databases}",
                template.key.name
            );
            return Err(Rejection::new(Code::InUse, message)
                .hint("choose another template, or add --external-databases"));
        }
    }
    create::snapshot(state, app, settings).map(drop)
}

fn sync(
    state: &mut State,
    app: &AppName,
    open: BTreeMap<u64, Head>,
    closed: &[u64],
    actor: &Arc<str>,
) -> Result<(), Rejection> {
    let mut pulls = enabled(state, app)?.pulls.clone();
    for number in closed {
        if let Some(pull) = pulls.get_mut(number) {
            pull.is_open = false;
        }
    }
    for (number, head) in open {
        let before = pulls.remove(&number);
        if let Some(same) = before
            .clone()
            .filter(|it| it.is_open && it.head.commit == head.commit)
        {
            pulls.insert(number, Pull { head, ..same });
        } else if pulls.len() < MAX_PULLS {
            let message = format!("pull request {number} has commit {:.7}", head.commit);
            state.record_for_app(
                actor,
                app,
                previews::name_of_pull(number),
                event::preview::requested(number, &head.commit, message),
            );
            pulls.insert(
                number,
                Pull {
                    head,
                    is_open: true,
                    is_due: true,
                    failure: None,
                    reported: before.and_then(|it| it.reported),
                },
            );
        }
    }
    enabled(state, app)?.pulls = pulls;
    Ok(())
}

/// A refusal is recorded and not returned, because the planner would propose the command again.
fn start(state: &mut State, app: &AppName, number: u64, actor: &Arc<str>) -> Result<(), Rejection> {
    let found = previews::of_app(state, app).and_then(|it| it.pulls.get(&number));
    found
        .filter(|it| previews::can_start(state, app, number, it))
        .ok_or_else(|| Rejection::stale("the pull request"))?;
    let (name, branch) = (previews::name_of_pull(number), BranchName::of_pull(number));
    let result = git::atomically(state, |state| {
        if previews::of_pull(state, app, number).is_none_or(|it| it.clone_failure().is_some()) {
            create::preview(state, app, &name, Origin::PullRequest(number), actor)?;
            // Otherwise the commit of an earlier preview would count as built.
            state
                .repositories
                .get_mut(app)
                .and_then(|it| it.branches.remove(&branch));
        }
        let key = previews::of_pull(state, app, number)
            .ok_or_else(|| Rejection::stale("the preview"))?
            .key
            .clone();
        if let Some(preview) = state
            .environments
            .get_mut(&key)
            .and_then(|it| it.preview.as_mut())
        {
            preview.renewed = state.now;
        }
        git::change(
            state,
            app,
            GitChange::Track(key.name, branch.clone(), Action::Deploy),
            actor,
        )?;
        git::change(state, app, GitChange::RequestFetch(branch), actor)
    });
    let failure = result.err().map(|it| it.message);
    if let Some(reason) = &failure {
        state.record_for_app(
            actor,
            app,
            &name,
            event::preview::failed(reason, format!("{name} was not created: {reason}")),
        );
    }
    let pull = pull(state, app, number)?;
    (pull.is_due, pull.failure) = (false, failure);
    Ok(())
}

fn destroy(
    state: &mut State,
    key: &EnvironmentKey,
    reason: &str,
    actor: &Arc<str>,
) -> Result<(), Rejection> {
    if reference::environment(state, key)?.preview.is_none() {
        return Err(
            Rejection::new(Code::Protected, format!("{key} is not a preview"))
                .hint("list them: fleet preview list"),
        );
    }
    state.record_for_app(
        actor,
        &key.app,
        key.name.as_str(),
        event::preview::removed(reason, format!("{} is removed: {reason}", key.name)),
    );
    // There is no point in finishing a deploy or its rollback.
    state.rollouts.remove(key);
    environment::destroy(state, key, actor).map(drop)
}
