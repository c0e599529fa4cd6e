//! Timers: commands of the active release that run on a schedule (docs/reference/jobs.md).
//!
//! One log entry both advances the [cursor](TimerState::cursor) of a timer and creates its jobs, so
//! a scheduled time runs once regardless of leader changes.

use fleet_wire::Wire;
use imbl::OrdMap;

use crate::{Time, ids::TimerName};

/// The number of skipped runs that are kept for each timer.
pub const KEPT_SKIPPED: usize = 20;

/// The timers of one environment: those of its active release and of the one before.
pub type Timers = OrdMap<TimerName, TimerState>;

/// What a timer keeps across releases.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct TimerState {
    /// The time up to which the schedule has been processed. Only later times are still to run.
    #[wire(1)]
    pub cursor: Time,
    /// The most recent skipped runs, oldest first.
    #[wire(2)]
    pub skipped: Vec<Skipped>,
}

/// A scheduled time for which no job was created.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Skipped {
    #[wire(1)]
    pub scheduled: Time,
    #[wire(2, unhashed)]
    pub reason: String,
}
