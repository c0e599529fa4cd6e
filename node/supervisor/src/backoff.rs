//! How long to wait before a process is started again.

use std::time::Duration;

/// Long enough that a process that fails immediately uses little CPU.
const FIRST: Duration = Duration::from_millis(100);

/// Bounds the time that a control process stays down after its disk has recovered.
const LONGEST: Duration = Duration::from_secs(10);

/// The pause is reset after a process has run for this long.
const RESET_AFTER: Duration = Duration::from_secs(10);

/// A pause that doubles with each failure.
#[derive(Debug, Default)]
pub(super) struct Backoff {
    last: Option<Duration>,
}

impl Backoff {
    /// Returns the pause after a process that ran for `lived`.
    pub(super) fn pause(&mut self, lived: Duration) -> Duration {
        let pause = match self.last {
            Some(last) if lived < RESET_AFTER => (last * 2).min(LONGEST),
            _ => FIRST,
        };
        self.last = Some(pause);
        pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_ten_seconds_and_reset_after_a_long_run() {
        let mut backoff = Backoff::default();
        let pauses: Vec<u64> = (0..9)
            .map(|_| {
                u64::try_from(backoff.pause(Duration::from_millis(5)).as_millis()).unwrap_or(0)
            })
            .collect();
        assert_eq!(
            pauses,
            [100, 200, 400, 800, 1600, 3200, 6400, 10_000, 10_000]
        );
        assert_eq!(backoff.pause(RESET_AFTER), FIRST);
        assert_eq!(backoff.pause(Duration::ZERO), FIRST * 2);
    }
}
