//! Advances Git pushes. When the builds of a push have ended, `UpdateBranch` updates its branch. When an
//! environment that tracks the branch can take the queued build, `Start` loads or deploys that
//! build.

use super::Draft;
use crate::{Command, State, command::GitChange, git::can_start, ids::EnvironmentKey};

pub(super) fn plan(state: &State, draft: &mut Draft) {
    for (app, repository) in &state.repositories {
        let mut propose = |change| {
            draft
                .commands
                .push(Command::Git(app.clone(), Box::new(change)))
        };
        for (name, branch) in &repository.branches {
            if branch
                .pending
                .iter()
                .any(|push| push.succeeded(state).is_some())
            {
                propose(GitChange::UpdateBranch(name.clone()));
            }
        }
        for (name, tracker) in &repository.trackers {
            let key = EnvironmentKey {
                app: app.clone(),
                name: name.clone(),
            };
            if can_start(state, &key, tracker) {
                propose(GitChange::Start(key.name));
            }
        }
    }
}
