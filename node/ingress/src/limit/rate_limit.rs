//! Rate limiting with the generic cell rate algorithm (ITU-T I.371, annex A, virtual scheduling).

/// A sustained rate with a burst allowance.
///
/// The only state is the time at which the next request would be due at an even rate. A request
/// that is earlier than the burst allows is rejected, and does not change that state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RateLimit {
    /// Nanoseconds between two requests.
    interval: u64,
    /// Nanoseconds by which a request may be early.
    tolerance: u64,
}

/// A request exceeds a limit. Contains the nanoseconds until it would be admitted, or 0 for a
/// concurrency limit, where that time is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RetryAfter(pub(crate) u64);

/// The tolerated difference between the cached clocks of two threads, in nanoseconds.
const CLOCK_SKEW: u64 = 1_000_000_000;

impl RateLimit {
    /// Returns `None` if `per_second` is 0, which means unlimited.
    pub(crate) fn new(per_second: u32, burst: u32) -> Option<Self> {
        let interval = 1_000_000_000_u64.checked_div(per_second.into())?;
        let tolerance = interval * u64::from(burst.saturating_sub(1));
        Some(Self {
            interval,
            tolerance,
        })
    }

    /// Admits a request at `now`, and returns the new due time. `due` is 0 for the first request.
    pub(crate) fn admit(self, due: u64, now: u64) -> Result<u64, RetryAfter> {
        // A due time beyond `max` is left over from an earlier, lower rate. It is capped, so that a
        // raised limit takes effect immediately.
        let max = now.saturating_add(self.tolerance + self.interval + CLOCK_SKEW);
        let due = match due > max {
            true => now + self.tolerance,
            false => due.max(now),
        };
        match (due - now).checked_sub(self.tolerance) {
            None | Some(0) => Ok(due + self.interval),
            Some(early) => Err(RetryAfter(early)),
        }
    }
}

impl RetryAfter {
    /// Returns the value for the `Retry-After` header, which is at least 1.
    pub(crate) fn seconds(self) -> u32 {
        u32::try_from(self.0.div_ceil(1_000_000_000))
            .unwrap_or(u32::MAX)
            .max(1)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn rate_limit(per_second: u32, burst: u32) -> RateLimit {
        RateLimit::new(per_second, burst).unwrap()
    }

    #[test]
    fn a_raised_limit_takes_effect_immediately() {
        let (slow, fast) = (rate_limit(1, 1_000), rate_limit(500, 1_000));
        let due = (0..1_000).fold(0, |due, _| slow.admit(due, 0).unwrap());
        let due = fast.admit(due, 1).expect("admitted");
        // The next request is admitted after the new interval.
        assert!(fast.admit(due, 1).is_err());
        assert!(fast.admit(due, 2_000_001).is_ok());
    }

    const SECOND: u64 = 1_000_000_000;

    #[test]
    fn a_burst_is_followed_by_the_sustained_rate() {
        let limit = rate_limit(10, 3);
        let mut due = 0;
        for _ in 0..3 {
            due = limit.admit(due, SECOND).unwrap();
        }
        assert_eq!(limit.admit(due, SECOND), Err(RetryAfter(SECOND / 10)));
        let later = SECOND + SECOND / 10;
        due = limit.admit(due, later).unwrap();
        assert!(limit.admit(due, later).is_err());
        // After an idle period, exactly one full burst is available.
        let mut admitted = 0;
        while let Ok(next) = limit.admit(due, 100 * SECOND) {
            (due, admitted) = (next, admitted + 1);
        }
        assert_eq!(admitted, 3);
        assert_eq!(RetryAfter(1).seconds(), 1);
        assert_eq!(RetryAfter(SECOND + 1).seconds(), 2);
    }

    proptest! {
        #[test]
        fn at_most_the_rate_plus_one_burst_is_admitted_and_an_even_rate_always_is(
            per_second in 1..2_000_u32,
            burst in 1..50_u32,
            gaps in proptest::collection::vec(0..SECOND / 50, 1..300),
        ) {
            let limit = rate_limit(per_second, burst);
            let (mut now, mut due) = (SECOND, 0);
            let mut admitted = Vec::new();
            for gap in gaps {
                now += gap;
                if let Ok(next) = limit.admit(due, now) {
                    due = next;
                    admitted.push(now);
                }
            }
            for (index, from) in admitted.iter().enumerate() {
                for (more, to) in admitted[index..].iter().enumerate() {
                    let max = u64::from(burst) + (to - from) / limit.interval;
                    prop_assert!((more as u64) < max, "{more} from {from} to {to}");
                }
            }
            let mut due = 0;
            for step in 0..200 {
                let even = limit.admit(due, SECOND + step * limit.interval);
                prop_assert!(even.is_ok());
                due = even.unwrap_or(due);
            }
        }
    }
}
