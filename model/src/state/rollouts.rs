//! Queries about rollouts.

use crate::{State, app::rollout::Rollout, ids::EnvironmentKey, time::Millis};

impl State {
    /// Returns the promotion whose two releases share the traffic of an environment. The first
    /// release of an environment gets traffic only when its rolling update is complete.
    pub(crate) fn promotion_sharing_traffic(&self, key: &EnvironmentKey) -> Option<&Rollout> {
        let rollout = self.rollouts.get(key);
        rollout.filter(|rollout| rollout.phase.shares_traffic() && rollout.outgoing.is_some())
    }

    /// Whether a rollout is in progress in an environment.
    #[must_use]
    pub fn is_rolling(&self, environment: &EnvironmentKey) -> bool {
        let rollout = self.rollouts.get(environment);
        rollout.is_some_and(|rollout| !rollout.phase.has_ended())
    }

    /// Returns the guard period of a promotion, in which a failure still causes a rollback. It is
    /// zero for a first release, and for a rollback to a release that ran well.
    #[must_use]
    pub fn guard_period(&self, rollout: &Rollout) -> Millis {
        let guarded = rollout.outgoing.is_some()
            && rollout
                .rolling_update()
                .is_some_and(|roll| !roll.known_good);
        let environment = self.environments.get(&rollout.environment);
        environment
            .filter(|_| guarded)
            .map_or(Millis(0), |environment| environment.settings.guard)
    }
}
