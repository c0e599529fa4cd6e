//! Which builds are deleted.
//!
//! Deletion is an ordinary [`Command::DestroyBuild`](crate::Command::DestroyBuild), so nodes with
//! different versions of fleet apply it in the same way, even if their rules for retention differ.
//! The command is refused if an environment has started to run the build meanwhile.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use crate::{
    State,
    build::{Build, BuildStatus},
    ids::{AppName, BuildId},
};

/// The maximum number of builds without a release that are kept per app.
pub const KEPT_BUILDS: usize = 20;

/// Tracks which builds have lost their last release, so that they can be deleted sooner.
///
/// This is kept only in memory. After a restart such a build counts as never released, and is kept
/// longer.
#[derive(Debug, Default)]
pub struct Retention {
    released: BTreeSet<BuildId>,
}

impl Retention {
    /// The builds to delete.
    pub fn expired<'a>(&mut self, state: &'a State) -> Vec<&'a Build> {
        let used: BTreeSet<_> = state.releases.values().flat_map(|r| &r.build).collect();
        self.released.retain(|id| state.builds.contains_key(id));
        self.released.extend(used.iter().copied().cloned());
        let with_needed_images = state.builds_with_needed_images().map(|(build, _)| build);
        let used: BTreeSet<_> = used.into_iter().chain(with_needed_images).collect();
        let mut apps: BTreeMap<&AppName, Vec<&Build>> = BTreeMap::new();
        for build in state.builds.values() {
            apps.entry(&build.app).or_default().push(build);
        }
        // A running build skips the upload of image layers that the cluster already has. So keep
        // all builds with layers while any build runs, because it may depend on those layers.
        let step_running = state
            .builds
            .values()
            .any(|build| build.pending_step().is_some());
        apps.into_values()
            .flat_map(|builds| self.expired_of_app(builds, &used))
            .filter(|build| !step_running || build.layers.is_empty())
            .collect()
    }

    fn expired_of_app<'a>(
        &self,
        mut builds: Vec<&'a Build>,
        used: &BTreeSet<&BuildId>,
    ) -> Vec<&'a Build> {
        builds.sort_by_cached_key(|build| Reverse(build.id.index()));
        let (mut kept_count, mut expired) = (0, Vec::new());
        for (newer_builds, build) in builds.into_iter().enumerate() {
            if used.contains(&build.id) || build.status == BuildStatus::Running {
                continue;
            }
            // A build that has lost its releases, for example with a destroyed test environment, is
            // kept only while it is recent.
            let is_worth_keeping = newer_builds < KEPT_BUILDS || !self.released.contains(&build.id);
            if is_worth_keeping && kept_count < KEPT_BUILDS {
                kept_count += 1;
            } else {
                expired.push(build);
            }
        }
        expired
    }
}
