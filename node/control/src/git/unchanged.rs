//! Finds out whether a push leaves an app in a subdirectory as it is. In case of doubt, it does not.

use std::collections::BTreeSet;

use fleet_model::{
    State,
    build::git::{BranchName, CommitId},
    ids::{BuildId, EnvironmentKey},
    status::manifest_files,
};
use fleet_package::{Options, Source};
use tokio::task::spawn_blocking;

use crate::sources::repo::Repo;

/// What a new commit of a branch is compared with, for one environment.
pub(super) struct Baseline {
    pub(super) directory: String,
    /// The commit of the environment's newest build. A rollback does not change that, so a later push
    /// to another app does not undo the rollback.
    pub(super) built: CommitId,
    /// The tip of the branch, or else the commit that runs. `built` alone may never have been deployed.
    previous: CommitId,
    /// The newest build, if its push has not been settled. A later push replaces that one, and so
    /// must deliver its build.
    pub(super) pending: Option<BuildId>,
}

impl Baseline {
    /// Returns `None` if the push must be built in any case.
    pub(super) fn of(state: &State, key: &EnvironmentKey, branch: &BranchName) -> Option<Self> {
        let files = manifest_files::of(state, key);
        let directory = fleet_package::directory_in(files)?.to_owned();
        let repository = state.repository(&key.app);
        repository
            .trackers
            .get(&key.name)
            .filter(|it| it.branch == *branch)?;
        let environment = state.environments.get(key)?;
        let releases = state.releases_of(key);
        let newest = releases
            .filter_map(|it| state.builds.get(it.build.as_ref()?))
            .filter(|it| !it.step_failed())
            .max_by_key(|it| it.id.index())
            .filter(|it| it.manifest.files == files)?;
        let running = || {
            let release = state.releases.get(environment.active.as_ref()?)?;
            state.builds.get(release.build.as_ref()?)?.commit.as_ref()
        };
        let pushes = repository.branches.get(branch).map(|it| &it.pending);
        let mut pending = pushes
            .into_iter()
            .flatten()
            .filter_map(|it| it.builds.get(&key.name));
        let pending = pending.next_back().cloned();
        // A new push to a preview cancels its running builds.
        if pending
            .as_ref()
            .is_some_and(|it| *it != newest.id || environment.preview.is_some())
        {
            return None;
        }
        Some(Self {
            directory,
            built: newest.commit.clone()?,
            previous: repository.tip(branch).or_else(running)?.clone(),
            pending,
        })
    }

    pub(super) fn commits(&self) -> BTreeSet<&CommitId> {
        [&self.built, &self.previous].into()
    }

    /// Whether the commits give the app the files with this fingerprint.
    pub(super) async fn matches(&self, repo: &Repo, options: &Options, fingerprint: &str) -> bool {
        for commit in self.commits() {
            if repo.check_size(commit).await.is_err() {
                return false;
            }
            let (commit, path, options) = (commit.clone(), repo.path().to_owned(), options.clone());
            let earlier = spawn_blocking(move || {
                let source = Source::find(commit.as_str(), &path).ok()?;
                fleet_package::pack(&source, &options).ok()?.fingerprint
            });
            if earlier.await.ok().flatten().as_deref() != Some(fingerprint) {
                return false;
            }
        }
        true
    }
}
