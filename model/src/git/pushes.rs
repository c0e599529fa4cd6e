//! Decides when the builds of a push have ended, and when an environment can load or deploy one.

use super::{Push, Tracker};
use crate::{State, build::BuildStatus, ids::EnvironmentKey};

impl Push {
    /// Whether all its builds succeeded; `None` while that is undecided.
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
    tracker.queued.is_some() && state.rollouts.get(key).is_none_or(|r| r.phase.has_ended())
}
