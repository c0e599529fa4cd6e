//! How fast something may come, and how much of it may be there at once. Pure: times in, verdicts out.

/// So many a second in the long run, and some at once after a silence.
///
/// The generic cell rate algorithm (ITU-T I.371, annex A, virtual scheduling): all that is remembered is
/// when the next one would be due if they came evenly. Who comes before that by more than the burst
/// allows is refused, and costs nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RateLimit {
    /// Nanoseconds from one to the next.
    interval: u64,
    /// Nanoseconds by which one may come before it is due.
    tolerance: u64,
}

/// Too early: nanoseconds until it will not be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RetryAfter(pub(crate) u64);

/// By so many nanoseconds threads may differ about what time it is.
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

    /// When the next one is due if one comes now; `due` is when this one was, 0 for the first.
    pub(crate) fn admit(self, due: u64, now: u64) -> Result<u64, RetryAfter> {
        // Further ahead than this pace lets anybody come: left by a slower one, before the limit was changed.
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
    /// Whole seconds after which to try again; at least one.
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
    fn a_faster_pace_does_not_wait_for_what_a_slower_one_has_left() {
        let (slow, fast) = (rate_limit(1, 1_000), rate_limit(500, 1_000));
        let due = (0..1_000).fold(0, |due, _| slow.admit(due, 0).unwrap());
        let due = fast.admit(due, 1).expect("let in");
        // And the next one after its own interval.
        assert!(fast.admit(due, 1).is_err());
        assert!(fast.admit(due, 2_000_001).is_ok());
    }

    const SECOND: u64 = 1_000_000_000;

    #[test]
    fn a_burst_and_then_evenly() {
        let limit = rate_limit(10, 3);
        let mut due = 0;
        for _ in 0..3 {
            due = limit.admit(due, SECOND).unwrap();
        }
        assert_eq!(limit.admit(due, SECOND), Err(RetryAfter(SECOND / 10)));
        let later = SECOND + SECOND / 10;
        due = limit.admit(due, later).unwrap();
        assert!(limit.admit(due, later).is_err());
        // After a silence the burst is whole again, and no more than that.
        let mut admitted = 0;
        while let Ok(next) = limit.admit(due, 100 * SECOND) {
            (due, admitted) = (next, admitted + 1);
        }
        assert_eq!(admitted, 3);
        assert_eq!(RetryAfter(1).seconds(), 1);
        assert_eq!(RetryAfter(SECOND + 1).seconds(), 2);
    }

    proptest! {
        /// In no stretch of time do more come than the rate and one burst allow, and who comes evenly at
        /// the rate is never refused.
        #[test]
        fn no_more_than_was_promised_and_no_less(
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
