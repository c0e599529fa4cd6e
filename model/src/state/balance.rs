//! Queries about rebalancing.

use crate::{
    State,
    cluster::balance::PAUSE_AFTER_NODE_CHANGE,
    process::frontend::{Desired, Frontend},
};

impl State {
    /// Whether rebalancing is moving this frontend. A rollout in its environment suspends the move.
    #[must_use]
    pub fn is_moving(&self, frontend: &Frontend) -> bool {
        self.balance.moving == Some(frontend.id)
            && frontend.desired == Desired::Run
            && !self.is_rolling(&frontend.loaded.environment)
    }

    /// Postpones rebalancing after a node has become available.
    pub(crate) fn postpone_rebalancing(&mut self) {
        let resume_at = self.now.plus(PAUSE_AFTER_NODE_CHANGE);
        self.balance.not_before = self.balance.not_before.max(resume_at);
    }
}
