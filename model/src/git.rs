//! Push to deploy: the branches of an app and the environments that track them (docs/git.md).
//!
//! Nothing here refers to a node or a time, so restores and clock steps need not adjust it.

mod names;

use std::{collections::BTreeMap, sync::Arc};

use imbl::OrdMap;

pub use self::names::{BranchName, CommitId, Remote};
use crate::{
    State,
    build::BuildStatus,
    ids::{AppName, BuildId, EnvironmentKey, EnvironmentName, ReleaseId, RolloutId},
};

/// Untracked branches per app. The one that changed least recently is forgotten first.
pub const MAX_BRANCHES: usize = 50;
/// Pushes per branch that are being built.
pub const MAX_PENDING: usize = 10;
pub const MAX_ANCESTORS: usize = 50;

/// The Git state of one app.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Repository {
    /// Where webhooks fetch from.
    pub remote: Option<Remote>,
    /// The deploy key and the webhook secret are derived from the cluster key and these versions.
    pub key_version: u64,
    pub secret_version: u64,
    pub branches: OrdMap<BranchName, Branch>,
    pub trackers: OrdMap<EnvironmentName, Tracker>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Branch {
    /// The last commit whose builds succeeded.
    pub head: Option<Commit>,
    /// Later pushes, oldest first.
    pub pending: Vec<Push>,
    /// Log index of the last webhook, until a fetch that began after it has ended.
    pub fetch_request: Option<u64>,
    /// What the remote had at the last fetch.
    pub fetched: Option<CommitId>,
    /// Log index of the last push.
    pub revision: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Commit {
    pub id: CommitId,
    /// The nearest ones, to recognise a remote that is behind a direct push.
    pub ancestors: Vec<CommitId>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Push {
    pub commit: Commit,
    pub user: Arc<str>,
    /// By the environment whose variables the build uses.
    pub builds: BTreeMap<EnvironmentName, BuildId>,
}

/// An environment that follows a branch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tracker {
    pub branch: BranchName,
    pub action: Action,
    /// The next build to start, and the user who pushed it. A newer one replaces it.
    pub queued: Option<(BuildId, Arc<str>)>,
    pub last: Option<(BuildId, Attempt)>,
    /// The release that [`Action::Load`] loaded last.
    pub loaded: Option<ReleaseId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Build,
    Load,
    Deploy,
}

/// The result of starting a queued build.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Attempt {
    Loading(ReleaseId),
    Deploying(RolloutId),
    Refused(String),
}

impl State {
    /// Empty for an app that has never used Git.
    #[must_use]
    pub fn repository(&self, app: &AppName) -> Repository {
        self.repositories.get(app).cloned().unwrap_or_default()
    }

    /// The environments that get a release of each commit of a branch.
    #[must_use]
    pub fn tracking(&self, app: &AppName, branch: &BranchName) -> Vec<EnvironmentKey> {
        let trackers = self.repository(app).trackers;
        self.environments_of(app)
            .filter(|environment| !environment.destroying)
            .map(|environment| environment.key.clone())
            .filter(|key| trackers.get(&key.name).is_some_and(|t| t.branch == *branch))
            .collect()
    }
}

impl Repository {
    #[must_use]
    pub fn tip(&self, branch: &BranchName) -> Option<&CommitId> {
        Some(&self.branches.get(branch)?.tip()?.id)
    }

    /// Whether a build may still be started in an environment.
    #[must_use]
    pub fn awaits(&self, environment: &EnvironmentName, build: &BuildId) -> bool {
        let mut pending = self.branches.values().flat_map(|branch| &branch.pending);
        let queued = self
            .trackers
            .get(environment)
            .and_then(|t| t.queued.as_ref());
        pending.any(|push| push.builds.get(environment) == Some(build))
            || queued.is_some_and(|(queued, _)| queued == build)
    }

    pub(crate) fn untracked(&self) -> impl Iterator<Item = (&BranchName, &Branch)> {
        let branches = self.branches.iter();
        branches.filter(|(name, _)| self.trackers.values().all(|t| t.branch != **name))
    }
}

impl Branch {
    /// The head and the pending commits, oldest first.
    pub fn commits(&self) -> impl Iterator<Item = &Commit> {
        let pending = self.pending.iter().map(|push| &push.commit);
        self.head.iter().chain(pending)
    }

    /// The commit that the next push continues.
    #[must_use]
    pub fn tip(&self) -> Option<&Commit> {
        self.commits().last()
    }

    /// Whether a commit that was fetched from the remote must be built.
    #[must_use]
    pub fn needs(&self, fetched: &CommitId) -> bool {
        let contains = |tip: &Commit| tip.id == *fetched || tip.ancestors.contains(fetched);
        self.fetched.as_ref() != Some(fetched) && !self.tip().is_some_and(contains)
    }
}

impl Push {
    /// Whether all its builds succeeded; `None` while that is open.
    pub(crate) fn succeeded(&self, state: &State) -> Option<bool> {
        let mut result = Some(true);
        for id in self.builds.values() {
            match state.builds.get(id).map(|build| &build.status) {
                Some(BuildStatus::Complete) => {}
                Some(BuildStatus::Running) => result = None,
                Some(BuildStatus::Failed { .. }) | None => return Some(false),
            }
        }
        result
    }
}

/// Whether the queued build of an environment can start now.
pub(crate) fn can_start(state: &State, key: &EnvironmentKey, tracker: &Tracker) -> bool {
    tracker.queued.is_some() && state.rollouts.get(key).is_none_or(|r| r.phase.over())
}

pub(crate) fn check(state: &State, found: &mut Vec<String>) {
    for (app, repository) in &state.repositories {
        if !state.apps.contains_key(app) {
            found.push(format!("the deleted app {app} has a repository"));
        }
        if repository.untracked().count() > MAX_BRANCHES {
            found.push(format!("{app} has too many branches"));
        }
        for (name, tracker) in &repository.trackers {
            let environment = state.environments_of(app).find(|e| e.key.name == *name);
            if environment.is_none_or(|e| e.settings.tracked_branches != [tracker.branch.as_str()])
            {
                found.push(format!("{app}/{name} does not list its tracked branch"));
            }
        }
    }
}
