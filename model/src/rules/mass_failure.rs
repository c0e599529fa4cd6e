//! Detects the loss of many workers at once. The planner then throttles the placement of new
//! frontends.

use std::fmt;

use crate::{
    State, Time,
    cluster::node::{Lease, Role},
    time::Millis,
};

/// Workers lost within this time count as one failure.
pub const DETECTION_WINDOW: Millis = Millis::seconds(60);

/// How long placements are throttled after the last loss.
pub const THROTTLE_DURATION: Millis = Millis::seconds(600);

pub const PLACEMENT_INTERVAL: Millis = Millis::seconds(10);

/// More than a third of the workers, and at least two, were lost together and have not returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MassFailure {
    pub lost: u32,
    /// The number of workers that have ever connected, including the lost ones.
    pub workers: u32,
    /// When the throttling ends.
    pub until: Time,
}

impl MassFailure {
    #[must_use]
    pub fn of(state: &State, now: Time) -> Option<Self> {
        let workers = || state.nodes_with(Role::Worker);
        let ever_connected = workers().filter(|node| node.lease != Lease::New).count();
        let lost = workers().filter(|node| node.lease == Lease::Lost);
        let mut times: Vec<Time> = lost.map(|node| node.lease_since).collect();
        times.sort_unstable();
        let failure_starting_at = |first: usize| {
            let count =
                times[first..].partition_point(|at| at.since(times[first]) <= DETECTION_WINDOW);
            let last = times[first + count - 1];
            let failure = Self {
                lost: count as u32,
                workers: ever_connected as u32,
                until: last.plus(THROTTLE_DURATION),
            };
            // A single lost worker is not a mass failure, even in a cluster of two.
            (count > 1 && 3 * count > ever_connected && now < failure.until).then_some(failure)
        };
        (0..times.len())
            .filter(|it| *it == 0 || times[*it - 1] < times[*it])
            .filter_map(failure_starting_at)
            .max_by_key(|s| s.until)
    }

    /// Returns the time of the last loss.
    pub(crate) fn since(&self) -> Time {
        self.until.minus(THROTTLE_DURATION)
    }

    /// Returns the number of frontends placed per [`PLACEMENT_INTERVAL`] while throttled.
    fn rate(&self) -> u32 {
        (2 * (self.workers - self.lost)).max(10)
    }

    /// Returns how many frontends may be placed now.
    pub(crate) fn placement_budget(&self, state: &State, now: Time) -> u32 {
        self.rate()
            .saturating_sub(recent(state, now).count() as u32)
    }
}

/// Returns the placement times within the last [`PLACEMENT_INTERVAL`].
pub(crate) fn recent(state: &State, now: Time) -> impl Iterator<Item = Time> {
    let placed = state
        .frontends
        .values()
        .rev()
        .map(|frontend| frontend.placed_at);
    placed.take_while(move |placed| now.since(*placed) < PLACEMENT_INTERVAL)
}

impl fmt::Display for MassFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self { lost, workers, .. }, rate) = (self, self.rate());
        write!(
            f,
            "{lost} of {workers} workers were lost within {DETECTION_WINDOW}: until they are back, for \
             {THROTTLE_DURATION} at most, {rate} frontends are placed every {PLACEMENT_INTERVAL}"
        )
    }
}
