//! Passive ejection: an upstream with repeated connection failures temporarily gets no requests.
//!
//! The decision is local to this ingress, and the control plane does not act on it, because the
//! upstream may be reachable from other nodes. If all upstreams of a service are ejected, they get
//! requests anyway.

use std::time::Duration;

/// The consecutive failures that cause an ejection. A single reset can be legitimate.
const FAILURE_THRESHOLD: u32 = 3;
/// The duration of the first ejection: about the time that it takes to replace a process.
const INITIAL_DURATION: Duration = Duration::from_secs(1);
/// The duration doubles up to this, so a recovered upstream is used again within half a minute.
const MAX_DURATION: Duration = Duration::from_secs(30);

/// The failure history of one upstream.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ejection {
    failures: u32,
    /// Ejections since the last response.
    ejections: u32,
    /// The start and end of the last ejection, in milliseconds since the ingress started.
    since_ms: u64,
    until_ms: u64,
}

impl Ejection {
    /// Records a failed attempt. If this ejects the upstream, returns when the ejection ends.
    pub(crate) fn record_failure(&mut self, now_ms: u64) -> Option<u64> {
        if now_ms < self.until_ms {
            // The upstream is already ejected. Further failures do not extend the ejection.
            return None;
        }
        self.failures += 1;
        // After an ejection, a single failure is enough for the next one.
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

    /// Records a response to a request that was sent at `sent_ms`. Returns whether the history is
    /// now clear.
    ///
    /// During an ejection, only responses to requests that were sent after its start count. Such
    /// requests are sent when all upstreams are ejected. The response then ends the ejection at
    /// once. Otherwise the upstream whose ejection expires first would get all the traffic.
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
        /// A response to a request that was sent just now, or before all events.
        Responded {
            sent_now: bool,
        },
    }

    proptest! {
        /// An ejection has a bounded duration and requires enough consecutive failures. A response
        /// resets the count.
        #[test]
        fn ejections_require_failures_and_are_bounded(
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
                            let needed = previous_length.map_or(FAILURE_THRESHOLD, |_| 1);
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
    fn three_failures_eject_for_a_limited_time() {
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
            "one failure is enough after an ejection"
        );
        assert!(ejection.record_response(1, 3_012));
        assert_eq!(
            ejection.record_failure(3_013),
            None,
            "a response clears the history"
        );
    }
}
