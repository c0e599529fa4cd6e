//! How cluster time follows the leader's wall clock (docs/reference/operating.md).
//!
//! Cluster time is the time of log entries and of the leader's automatic decisions (plans). It
//! advances with the monotonic clock, and jumps only when [`adjustment`] requires it. A step is a
//! jump that is committed to the log, and also shifts pending deadlines.

use super::Observations;
use crate::{State, Time, scaling::Signals, time::Millis};

/// Cluster time is corrected only if it differs from the wall clock by more than this. The value is
/// well above the error of NTP and the duration of a commit, and well below the heartbeat timeout
/// after which a worker is lost.
pub const TOLERANCE: Millis = Millis::seconds(2);

/// What the leader must do before it plans. In both cases it then calls [`Observations::restart`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Adjustment {
    /// Set its own cluster time forward, without a log entry.
    Advance(Time),
    /// Commit [`crate::Command::SetClock`] and continue from that time.
    Step(Time),
}

/// The adjustment that is due at cluster time `now`. `wall` is `None` if the wall clock is not set.
#[must_use]
pub fn adjustment(state: &State, now: Time, wall: Option<Time>) -> Option<Adjustment> {
    if now < state.now {
        // The time in the log is ahead of this leader's cluster time. Without catching up, every
        // timer would be late by the difference.
        return Some(Adjustment::Advance(state.now));
    }
    wall.filter(|wall| wall.distance(now) > TOLERANCE)
        .map(Adjustment::Step)
}

/// The cluster time of a follower that has just applied an entry with the time `stamp`. The
/// follower uses its wall clock if that is within [`TOLERANCE`] of `stamp`, so that replication
/// delays do not add up from leader to leader.
#[must_use]
pub fn follower_time(stamp: Time, wall: Option<Time>) -> Time {
    let agrees = |wall: &Time| wall.distance(stamp) <= TOLERANCE;
    wall.filter(agrees).unwrap_or(stamp)
}

impl Observations {
    /// Restarts heartbeat timeouts and measurement windows, as after an election: times from before
    /// an adjustment cannot be compared with later ones.
    pub fn restart(&mut self, now: Time) {
        self.since = now;
        self.workers.clear();
        self.last_arrival = now;
        self.last_requests.clear();
        self.activity.clear();
        for database in self.databases.values_mut().flatten() {
            database.since = now;
        }
        self.signals = Signals::new(now);
        for ingress in self.ingresses.values_mut().flat_map(|all| all.values_mut()) {
            ingress.last_seen = now;
        }
    }
}
