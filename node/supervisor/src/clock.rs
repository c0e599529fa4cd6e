//! Reads the clocks and formats times.

use std::time::{Instant, SystemTime, UNIX_EPOCH};

use fleet_local::clock::BootTime;
use fleet_model::Time;
use jiff::Timestamp;

/// The current time on three clocks: monotonic for deadlines, wall clock for reports, and boot time
/// for the lease that limits how long singletons may run. Unlike the monotonic clock, boot time
/// advances while the machine is suspended.
#[derive(Clone, Copy, Debug)]
pub(super) struct Now {
    pub(super) mono: Instant,
    pub(super) wall: SystemTime,
    pub(super) boot: BootTime,
}

impl Now {
    pub(super) fn read() -> Self {
        Self {
            mono: Instant::now(),
            wall: SystemTime::now(),
            boot: BootTime::now(),
        }
    }

    /// Returns the wall clock in milliseconds.
    pub(super) fn time(self) -> Time {
        let since = self.wall.duration_since(UNIX_EPOCH).unwrap_or_default();
        Time(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
    }
}

/// RFC 3339 in UTC with milliseconds: `2026-11-21T11:14:49.123Z`.
pub(super) fn rfc3339(time: SystemTime) -> String {
    format!("{:.3}", Timestamp::try_from(time).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn times_are_formatted_as_rfc_3339() {
        for (ms, text) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (951_782_400_000, "2000-02-29T00:00:00.000Z"),
            (1_709_251_199_999, "2024-02-29T23:59:59.999Z"),
            (1_735_689_600_001, "2025-01-01T00:00:00.001Z"),
            (4_107_542_400_000, "2100-03-01T00:00:00.000Z"),
        ] {
            assert_eq!(rfc3339(UNIX_EPOCH + Duration::from_millis(ms)), text);
        }
    }
}
