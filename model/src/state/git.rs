//! Queries about Git repositories.

use crate::{
    State,
    build::git::{BranchName, Repository},
    ids::{AppName, EnvironmentKey},
};

impl State {
    /// Returns the Git state of an app. It is empty for an app that has never used Git.
    #[must_use]
    pub fn repository(&self, app: &AppName) -> Repository {
        self.repositories.get(app).cloned().unwrap_or_default()
    }

    /// The environments that track a branch, so that a push to it creates a release in them.
    #[must_use]
    pub fn environments_tracking(&self, app: &AppName, branch: &BranchName) -> Vec<EnvironmentKey> {
        let trackers = self.repository(app).trackers;
        self.environments_of(app)
            .filter(|environment| !environment.destroying)
            .map(|environment| environment.key.clone())
            .filter(|key| trackers.get(&key.name).is_some_and(|t| t.branch == *branch))
            .collect()
    }
}
