//! The time of the daily snapshots of an environment's databases and volumes.

use fleet_wire::Wire;

use crate::{Time, time::Millis};

const MINUTE: u64 = 60_000;
const DAY: Millis = Millis(24 * 60 * MINUTE);

/// The daily snapshots of an environment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub struct Schedule {
    #[wire(1)]
    pub enabled: bool,
    /// The time of day, in minutes after midnight UTC.
    #[wire(2)]
    pub minute: u32,
    /// The number of daily snapshots that are kept.
    #[wire(3)]
    pub keep: u32,
}

impl Default for Schedule {
    fn default() -> Self {
        Self {
            enabled: true,
            minute: 13 * 60,
            keep: 7,
        }
    }
}

impl Schedule {
    /// Parses `HH:MM` into a value for [`Self::minute`].
    #[must_use]
    pub fn parse_time(text: &str) -> Option<u32> {
        let number = |digits: &str, limit| {
            let valid = digits.len() <= 2 && digits.bytes().all(|b| b.is_ascii_digit());
            digits.parse::<u32>().ok().filter(|n| valid && *n < limit)
        };
        let (hour, minute) = text
            .split_once(':')
            .filter(|(_, minute)| minute.len() == 2)?;
        Some(number(hour, 24)? * 60 + number(minute, 60)?)
    }

    /// Returns the time as `HH:MM`.
    #[must_use]
    pub fn time_of_day(self) -> String {
        format!("{:02}:{:02}", self.minute / 60, self.minute % 60)
    }

    pub(crate) fn has_valid_time(self) -> bool {
        self.offset() < DAY
    }

    /// Returns the last scheduled time up to `now`.
    pub(crate) fn last(self, now: Time) -> Option<Time> {
        let elapsed = now.0.checked_sub(self.offset().0)? % DAY.0;
        self.enabled.then(|| now.minus(Millis(elapsed)))
    }

    pub(crate) fn next(self, now: Time) -> Option<Time> {
        let first = self.enabled.then(|| Time::default().plus(self.offset()));
        self.last(now).map(|last| last.plus(DAY)).or(first)
    }

    fn offset(self) -> Millis {
        Millis(u64::from(self.minute) * MINUTE)
    }
}
