//! Changes an app's Git branches, its remote, and its trackers.

mod start;

pub(super) use self::start::atomically;

use std::sync::Arc;

use fleet_wire::Wire;

use super::{
    Code, Detail, Rejection,
    checks::{find_app, writable_environment},
    settings,
    status::edit_environment,
};
use crate::{
    State,
    build::git::{
        Action, BranchName, CommitId, MAX_ANCESTORS, MAX_BRANCHES, MAX_PENDING, Push, Remote,
        Repository, Tracker,
    },
    cluster::event::{self, Description},
    ids::{AppName, EnvironmentKey, EnvironmentName},
};

/// The maximum number of characters of an error message in an event.
const MAX_ERROR: usize = 1000;

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum GitChange {
    #[wire(2)]
    Track(
        #[wire(1)] EnvironmentName,
        #[wire(2)] BranchName,
        #[wire(3)] Action,
    ),
    #[wire(3)]
    Untrack(EnvironmentName),
    #[wire(4)]
    SetRemote(Remote),
    #[wire(5)]
    UnsetRemote,
    /// Stores the SSH host key of the remote, which the first fetch saw.
    #[wire(6)]
    PinHostKey(Remote),
    /// Replaces the deploy key, with which fleet fetches from the remote.
    #[wire(7)]
    RotateKey,
    /// Replaces the secret that authenticates webhook calls.
    #[wire(8)]
    RotateSecret,
    /// Moves a branch if its tip is still `expected`. If `push` is `None`, deletes the branch.
    #[wire(9)]
    Update {
        #[wire(1)]
        branch: BranchName,
        #[wire(2)]
        expected: Option<CommitId>,
        #[wire(3)]
        push: Option<Push>,
    },
    /// From a webhook: fetch this branch from the remote.
    #[wire(10)]
    RequestFetch(BranchName),
    /// A fetch has ended.
    #[wire(11)]
    Fetched {
        #[wire(1)]
        branch: BranchName,
        /// The branch's `fetch_request` (the log index of its last `RequestFetch`) when the fetch
        /// began. If that has changed since, another fetch is needed.
        #[wire(2)]
        request: u64,
        #[wire(flatten, with = fetch_result)]
        result: Result<CommitId, String>,
    },
    /// From the planner: the builds of a pending push have ended, so remove it from the branch's
    /// pending pushes. If they succeeded, queue them for the trackers.
    #[wire(12)]
    UpdateBranch(BranchName),
    /// From the planner: load or deploy the build that is queued in this environment's tracker.
    #[wire(13)]
    Start(EnvironmentName),
}

/// Encodes the commit as field 3, or the error as field 4.
mod fetch_result {
    use fleet_wire::{Field, Fields, Result, Value, Writer};

    use super::CommitId;

    pub(super) fn write(result: &Result<CommitId, String>, out: &mut Writer) {
        match result {
            Ok(commit) => commit.write_present(3, out),
            Err(error) => error.write_field(4, out),
        }
    }

    pub(super) fn read(fields: &Fields<'_>) -> Result<Result<CommitId, String>> {
        Ok(Option::read_field(3, fields)?.ok_or(String::read_field(4, fields)?))
    }
}

/// One command in progress. `repository` is written back if it succeeds.
struct Edit<'a> {
    state: &'a mut State,
    app: &'a AppName,
    repository: Repository,
    actor: &'a Arc<str>,
}

pub(super) fn change(
    state: &mut State,
    app: &AppName,
    change: GitChange,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    find_app(state, app)?;
    let (index, repository) = (state.index, state.repository(app));
    let mut edit = Edit {
        state,
        app,
        repository,
        actor,
    };
    match change {
        GitChange::Track(name, branch, action) => edit.track(name, Some((branch, action)))?,
        GitChange::Untrack(name) => edit.track(name, None)?,
        GitChange::SetRemote(remote) => edit.set_remote(Some(remote)),
        GitChange::UnsetRemote => edit.set_remote(None),
        GitChange::PinHostKey(remote) => edit.pin_host_key(remote)?,
        GitChange::RotateKey => {
            // The key is derived from its version, so a new version is a new key. The same holds
            // for the secret.
            edit.repository.key_version = index;
            let event = event::git::key_rotated(format!("deploy key of {app} replaced"));
            edit.record(event);
        }
        GitChange::RotateSecret => {
            edit.repository.secret_version = index;
            let message = format!("webhook secret of {app} replaced");
            let event = event::git::secret_rotated(message);
            edit.record(event);
        }
        GitChange::Update {
            branch,
            expected,
            push,
        } => edit.update(&branch, expected.as_ref(), push)?,
        GitChange::RequestFetch(branch) => edit.request_fetch(branch)?,
        GitChange::Fetched {
            branch,
            request,
            result,
        } => edit.fetched(&branch, request, result),
        GitChange::UpdateBranch(branch) => edit.settle(&branch)?,
        GitChange::Start(name) => {
            let key = edit.key(name);
            start::start(edit.state, &key, &mut edit.repository)?;
        }
    }
    evict_oldest_untracked_branch(&mut edit.repository);
    edit.state.repositories.insert(app.clone(), edit.repository);
    Ok(Detail::Done)
}

pub(super) fn forget_environment(state: &mut State, key: &EnvironmentKey) {
    if let Some(repository) = state.repositories.get_mut(&key.app) {
        repository.trackers.remove(&key.name);
        evict_oldest_untracked_branch(repository);
    }
}

/// Removes the oldest untracked branch if there are too many. One is enough, because a command adds
/// at most one.
fn evict_oldest_untracked_branch(repository: &mut Repository) {
    let oldest = repository
        .untracked()
        .min_by_key(|(_, branch)| branch.revision);
    if let Some(name) = oldest.map(|(name, _)| name.clone())
        && repository.untracked().count() > MAX_BRANCHES
    {
        repository.branches.remove(&name);
    }
}

impl Edit<'_> {
    fn key(&self, name: EnvironmentName) -> EnvironmentKey {
        let app = self.app.clone();
        EnvironmentKey { app, name }
    }

    fn record(&mut self, event: Description) {
        self.state
            .record_for_app(self.actor, self.app, self.app.as_str(), event);
    }

    fn record_in(&mut self, key: &EnvironmentKey, event: Description) {
        settings::record(self.state, key, event, self.actor);
    }

    fn track(
        &mut self,
        name: EnvironmentName,
        target: Option<(BranchName, Action)>,
    ) -> Result<(), Rejection> {
        let key = self.key(name.clone());
        writable_environment(self.state, &key)?;
        let before = self.repository.trackers.get(&name);
        if before.map(|t| (t.branch.clone(), t.action)) == target {
            return Ok(());
        }
        let branches = target.iter().map(|(branch, _)| branch.to_string());
        let environment = edit_environment(self.state, &key)?;
        environment.settings.tracked_branches = branches.collect();
        let loaded = self
            .repository
            .trackers
            .remove(&name)
            .and_then(|t| t.loaded);
        let Some((branch, action)) = target else {
            self.record_in(
                &key,
                event::tracking::stopped(format!("{name} no longer tracks a branch")),
            );
            return Ok(());
        };
        let verb = match action {
            Action::Build => "builds",
            Action::Load => "loads",
            Action::Deploy => "deploys",
        };
        let message = format!("{name} {verb} new commits of branch {branch}");
        self.record_in(&key, event::tracking::started(&branch, message));
        let tracker = Tracker {
            branch,
            action,
            queued: None,
            last: None,
            loaded,
        };
        self.repository.trackers.insert(name, tracker);
        Ok(())
    }

    fn set_remote(&mut self, remote: Option<Remote>) {
        let message = match &remote {
            Some(remote) => format!("remote repository of {} set to {}", self.app, remote.url),
            None => format!("remote repository of {} unset", self.app),
        };
        self.record(event::git::remote_changed(message));
        self.repository.remote = remote;
    }

    fn pin_host_key(&mut self, fetched_remote: Remote) -> Result<(), Rejection> {
        let current = self.repository.remote.as_ref();
        if !current
            .is_some_and(|remote| remote.url == fetched_remote.url && remote.host_key.is_none())
        {
            return Err(Rejection::stale("the remote repository"));
        }
        let message = format!("host key of {} stored", fetched_remote.url);
        let event = event::git::host_key_stored(message);
        self.record(event);
        self.repository.remote = Some(fetched_remote);
        Ok(())
    }

    fn update(
        &mut self,
        name: &BranchName,
        expected: Option<&CommitId>,
        push: Option<Push>,
    ) -> Result<(), Rejection> {
        if self.repository.tip(name) != expected {
            let message = format!("branch {name} changed during this push");
            return Err(Rejection::new(Code::Stale, message).hint("push again"));
        }
        let app = self.app;
        let Some(mut push) = push else {
            self.repository.branches.remove(name);
            let message = format!("branch {name} of {app} deleted");
            let event = event::git::branch_deleted(name, message);
            self.record(event);
            return Ok(());
        };
        let message = format!("{:.7} pushed to branch {name} of {app}", push.commit.id);
        let event = event::git::pushed(name, &push.commit.id, message);
        self.record(event);
        push.commit.ancestors.truncate(MAX_ANCESTORS);
        let branch = self.repository.branches.entry(name.clone()).or_default();
        let earlier = branch.pending.iter().flat_map(|it| &it.builds);
        for (environment, id) in earlier {
            let is_preview = self
                .state
                .preview(&EnvironmentKey {
                    app: app.clone(),
                    name: environment.clone(),
                })
                .is_some();
            if let Some(build) = self
                .state
                .builds
                .get(id)
                .filter(|it| is_preview && it.pending_step().is_some())
            {
                super::build_step::fail(
                    self.state,
                    id,
                    build.revision,
                    "a newer commit has replaced it",
                )?;
            }
        }
        if branch.pending.len() == MAX_PENDING {
            branch.pending.remove(0);
        }
        branch.pending.push(push);
        branch.revision = self.state.index;
        Ok(())
    }

    fn request_fetch(&mut self, branch: BranchName) -> Result<(), Rejection> {
        if self.repository.remote.is_none() {
            let message = format!("app {} has no remote repository", self.app);
            let hint = format!("fleet config repo URL -a {}", self.app);
            return Err(Rejection::new(Code::NotReady, message).hint(hint));
        }
        self.repository
            .branches
            .entry(branch)
            .or_default()
            .fetch_request = Some(self.state.index);
        Ok(())
    }

    fn fetched(&mut self, name: &BranchName, request: u64, result: Result<CommitId, String>) {
        if let Some(branch) = self.repository.branches.get_mut(name) {
            branch.fetch_request.take_if(|last| *last == request);
            branch.fetched = result.clone().ok().or(branch.fetched.take());
        }
        let pull = name.pull_number().and_then(|number| {
            self.state
                .apps
                .get_mut(self.app)?
                .previews
                .as_mut()?
                .pulls
                .get_mut(&number)
        });
        if let Some(pull) = pull {
            pull.failure = result
                .as_ref()
                .err()
                .map(|error| format!("{error:.MAX_ERROR$}"));
        }
        let event = match result {
            Err(error) => event::tracking::fetch_failed(
                name,
                format!("{error:.MAX_ERROR$}"),
                format!("cannot fetch or build branch {name}: {error:.MAX_ERROR$}"),
            ),
            Ok(commit) => event::tracking::fetched(
                name,
                &commit,
                format!("fetched branch {name} at {commit:.7}"),
            ),
        };
        for key in self.state.environments_tracking(self.app, name) {
            self.record_in(&key, event.clone());
        }
    }

    /// Removes the pending pushes whose builds have ended. The newest push that succeeded becomes
    /// `last_built`. Older pushes are dropped even if their builds still run, so they can never be
    /// deployed after the newer one.
    fn settle(&mut self, name: &BranchName) -> Result<(), Rejection> {
        let stale = || Rejection::stale(format_args!("branch {name}"));
        let branch = self.repository.branches.get_mut(name).ok_or_else(stale)?;
        let (before, mut newest) = (branch.pending.len(), None);
        for push in std::mem::take(&mut branch.pending) {
            match push.succeeded(self.state) {
                None => branch.pending.push(push),
                Some(false) => {}
                Some(true) => {
                    branch.pending.clear();
                    newest = Some(push);
                }
            }
        }
        if branch.pending.len() == before {
            return Err(stale());
        }
        let Some(push) = newest else { return Ok(()) };
        branch.last_built = Some(push.commit);
        for (environment, build) in push.builds {
            if let Some(tracker) = self.repository.trackers.get_mut(&environment)
                && tracker.branch == *name
                && tracker.action != Action::Build
            {
                tracker.queued = Some((build, push.user.clone()));
            }
        }
        Ok(())
    }
}
