//! Throttles the replacement of frontends when many workers are lost at once.
//!
//! The cause is probably a network or power failure, and the workers often return together.
//! Starting all replacements at once could overload the remaining nodes.

use super::Draft;
use crate::{
    State, Time,
    rules::mass_failure::{MassFailure, PLACEMENT_INTERVAL, recent},
    rules::report::Reason,
};

/// Limits how many frontends one run of the planner places on nodes during a mass failure.
#[derive(Debug)]
pub(super) struct Throttle {
    failure: MassFailure,
    /// How many more frontends this plan may place.
    budget: u32,
    /// When the budget next increases; `None` if no recent placement has reduced it.
    budget_increases_at: Option<Time>,
    /// The number of placements that were postponed.
    held_back: u32,
}

impl Throttle {
    pub(super) fn of(state: &State, now: Time) -> Option<Self> {
        MassFailure::of(state, now).map(|failure| Self {
            failure,
            budget: failure.placement_budget(state, now),
            budget_increases_at: recent(state, now)
                .min()
                .map(|placed| placed.plus(PLACEMENT_INTERVAL)),
            held_back: 0,
        })
    }

    /// Truncates `missing`, which has one entry for each frontend to place, to the remaining
    /// budget.
    pub(super) fn limit(&mut self, missing: &mut Vec<u32>) {
        let postponed = missing.split_off(missing.len().min(self.budget as usize));
        self.budget -= missing.len() as u32;
        self.held_back += postponed.len() as u32;
    }

    /// If placements were postponed, reports that and schedules the next run of the planner.
    pub(super) fn report(self, draft: &mut Draft) {
        if self.held_back == 0 {
            return;
        }
        draft.wake(
            self.budget_increases_at
                .unwrap_or(self.failure.until)
                .min(self.failure.until),
        );
        let reason = Reason::MassFailure {
            failure: self.failure,
            held_back: self.held_back,
        };
        draft.wait_in(None, self.failure.since(), reason);
    }
}
