//! Reads the clocks. Code that makes decisions receives the time as an argument.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use fleet_model::{Time, time::Millis};
use tokio::time::Instant;

/// The current time on the monotonic clock, for decisions, and on the wall clock, for display.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Now {
    pub instant: Instant,
    /// Milliseconds since 1970; may jump.
    pub unix_ms: u64,
}

pub fn now() -> Now {
    Now {
        instant: Instant::now(),
        unix_ms: unix_ms(),
    }
}

/// Milliseconds of `CLOCK_BOOTTIME`. It never jumps, includes the time of a suspend, and is the
/// same for all processes of a machine. Deadlines that other machines rely on use this clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct BootTime(pub u64);

impl BootTime {
    #[must_use]
    pub fn now() -> Self {
        let now = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
        let seconds = u64::try_from(now.tv_sec).unwrap_or(0);
        let millis = u64::try_from(now.tv_nsec).unwrap_or(0) / 1_000_000;
        Self(seconds.saturating_mul(1000).saturating_add(millis))
    }

    #[must_use]
    pub fn plus(self, span: Millis) -> Self {
        Self(self.0.saturating_add(span.0))
    }
}

/// The CPU time of this thread. It measures work that does not await, however busy the machine is.
#[must_use]
pub fn thread_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    time.try_into().unwrap_or_default()
}

/// Milliseconds since 1970 by the wall clock; 0 before that.
pub fn unix_ms() -> u64 {
    to_unix_ms(SystemTime::now())
}

pub(crate) fn to_unix_ms(at: SystemTime) -> u64 {
    let since = at.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// The wall clock, unless it is evidently not set, as on a machine that boots without a hardware
/// clock.
pub fn wall() -> Option<Time> {
    const START_OF_2025: Time = Time(1_735_689_600_000);
    Some(Time(unix_ms())).filter(|now| *now >= START_OF_2025)
}

/// This node's copy of the cluster time, with which the leader stamps log entries. It reads as the
/// last value that was set, plus the time since then on the monotonic clock. Until it is first set,
/// it reads the wall clock. Clones share the time.
#[derive(Clone, Debug, Default)]
pub struct ClusterClock {
    last_set: Arc<Mutex<Option<(Time, Instant)>>>,
}

impl ClusterClock {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    #[must_use]
    pub fn now(&self) -> Time {
        let last_set = *self.last_set.lock().unwrap_or_else(PoisonError::into_inner);
        let Some((time, at)) = last_set else {
            return Time(unix_ms());
        };
        let elapsed = u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX);
        time.plus(Millis(elapsed))
    }

    pub fn set(&self, time: Time) {
        let mut last_set = self.last_set.lock().unwrap_or_else(PoisonError::into_inner);
        *last_set = Some((time, Instant::now()));
    }
}
