//! How long to wait before a process is started again.

use std::time::Duration;

/// The first pause. It is long enough that a process that fails immediately uses little CPU.
const FIRST_PAUSE: Duration = Duration::from_millis(100);

/// The longest pause. It bounds how long a process stays down after the cause of its failures, such
/// as a full disk, is gone.
const MAX_PAUSE: Duration = Duration::from_secs(10);

/// The pause is reset after a process has run for this long.
const RESET_AFTER: Duration = Duration::from_secs(10);

/// A pause that doubles with each failure.
#[derive(Debug, Default)]
pub(super) struct Backoff {
    last: Option<Duration>,
}

impl Backoff {
    /// Returns the pause before restarting a process that ran for `uptime`.
    pub(super) fn pause(&mut self, uptime: Duration) -> Duration {
        let pause = match self.last {
            Some(last) if uptime < RESET_AFTER => (last * 2).min(MAX_PAUSE),
            _ => FIRST_PAUSE,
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
        assert_eq!(backoff.pause(RESET_AFTER), FIRST_PAUSE);
        assert_eq!(backoff.pause(Duration::ZERO), FIRST_PAUSE * 2);
    }
}
