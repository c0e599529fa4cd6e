//! Passive ejection: a frontend that keeps failing at the level of connections gets no requests
//! for a while, and comes back by itself.
//!
//! Control does not hear of it in order to act; it is this ingress's own view (a broken path from
//! here may be whole from elsewhere). That not all frontends of a pool can be ejected together is
//! the balancer's doing: with nobody fit it uses the ejected ones. Pure: time is an argument.

use std::time::Duration;

/// Consecutive failures that eject. A single reset may be the frontend's right; three in a row
/// with no answer between them are not.
const FAILURE_THRESHOLD: u32 = 3;
/// First absence. About the time a process needs to be replaced.
const INITIAL_DURATION: Duration = Duration::from_secs(1);
/// Absences double up to this, so a returned frontend is found again within half a minute.
const MAX_DURATION: Duration = Duration::from_secs(30);

/// The record of one frontend.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ejection {
    failures: u32,
    /// Ejections since the last answer.
    ejections: u32,
    /// Milliseconds of the ingress's own clock: when the last absence began, and when it is over.
    since_ms: u64,
    until_ms: u64,
}

impl Ejection {
    /// No answer came. Tells when an absence that begins now will end.
    pub(crate) fn record_failure(&mut self, now_ms: u64) -> Option<u64> {
        if now_ms < self.until_ms {
            // A request sent before the ejection: no news.
            return None;
        }
        self.failures += 1;
        // One that returns is on probation: a single failure sends it away again.
        let threshold = if self.ejections == 0 {
            FAILURE_THRESHOLD
        } else {
            1
        };
        if self.failures < threshold {
            return None;
        }
        let duration = INITIAL_DURATION
            .saturating_mul(1 << self.ejections.min(16))
            .min(MAX_DURATION);
        self.failures = 0;
        self.ejections += 1;
        self.since_ms = now_ms;
        self.until_ms = now_ms + duration.as_millis() as u64;
        Some(self.until_ms)
    }

    /// An answer came to what was asked at `asked_ms`. During an absence it is news only if it was asked since that
    /// began, as happens when all are absent: then the frontend is back at once, and none that returns first has to
    /// serve for all. Tells whether nothing is held against it any more.
    pub(crate) fn record_response(&mut self, sent_ms: u64, now_ms: u64) -> bool {
        self.failures = 0;
        if now_ms >= self.until_ms || sent_ms > self.since_ms {
            *self = Self::default();
        }
        self.ejections == 0
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[derive(Clone, Copy, Debug)]
    enum Event {
        Failed,
        /// To what was asked just now, or before all that is told here.
        Responded {
            sent_now: bool,
        },
    }

    proptest! {
        /// Whatever happens: absences stay within bounds, never begin without the failures they
        /// need, and an answer in between asks for those failures anew.
        #[test]
        fn absences_are_earned_and_bounded(
            events in proptest::collection::vec(
                (1u64..5_000, prop_oneof![
                    2 => Just(Event::Failed),
                    1 => any::<bool>().prop_map(|sent_now| Event::Responded { sent_now }),
                ]), 0..200),
        ) {
            let mut ejection = Ejection::default();
            let (mut now, mut until, mut failures) = (0u64, 0u64, 0u32);
            let mut previous_length: Option<u64> = None;
            for (pause, event) in events {
                now += pause;
                let ejected = now < until;
                match event {
                    Event::Responded { sent_now } => {
                        let clean = ejection.record_response(if sent_now { now } else { 0 }, now);
                        failures = 0;
                        if sent_now || !ejected { (until, previous_length) = (now, None); }
                        prop_assert_eq!(clean, previous_length.is_none());
                    }
                    Event::Failed => match ejection.record_failure(now) {
                        None => if !ejected { failures += 1 },
                        Some(end) => {
                            prop_assert!(!ejected, "ejected while ejected");
                            failures += 1;
                            let needed = if previous_length.is_some() { 1 } else { FAILURE_THRESHOLD };
                            prop_assert!(failures >= needed);
                            let length = end - now;
                            prop_assert!((1_000..=30_000).contains(&length));
                            if let Some(previous_length) = previous_length {
                                prop_assert_eq!(length, (previous_length * 2).min(30_000));
                            }
                            (until, failures, previous_length) = (end, 0, Some(length));
                        }
                    },
                }
            }
        }
    }

    #[test]
    fn three_failures_eject_and_time_returns() {
        let mut ejection = Ejection::default();
        assert_eq!(ejection.record_failure(10), None);
        assert_eq!(ejection.record_failure(11), None);
        assert_eq!(ejection.record_failure(12), Some(1_012));
        assert_eq!(
            ejection.record_failure(500),
            None,
            "sent before the ejection"
        );
        assert_eq!(
            ejection.record_failure(1_012),
            Some(3_012),
            "on probation one failure is enough"
        );
        assert!(ejection.record_response(1, 3_012));
        assert_eq!(
            ejection.record_failure(3_013),
            None,
            "an answer wipes the slate"
        );
    }
}
