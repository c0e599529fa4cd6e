//! Checks that each response came from a release that could be active at that time.
//!
//! Each ingress switches at some moment between the command and its acknowledgement. A request that
//! was sent after an acknowledgement must be served by that release or a later one. No request may
//! be served by a release before its activation was requested. Between the command and the
//! acknowledgement, both releases are valid.

use std::time::Instant;

/// The activation of one release.
#[derive(Clone, Debug)]
pub struct Switch {
    pub release: String,
    /// The time just before the command was sent.
    pub requested: Instant,
    /// When the cluster reported that every ingress had switched.
    pub acknowledged: Instant,
}

/// All switches of an environment, in order.
#[derive(Clone, Debug, Default)]
pub struct Switches(pub Vec<Switch>);

/// The result of [`Switches::check`].
#[derive(Clone, Debug, Default)]
pub struct CheckResult {
    pub responses: usize,
    /// The number of responses for which only one release was valid.
    pub unambiguous: usize,
    /// A description of each invalid response.
    pub wrong: Vec<String>,
}

impl Switches {
    /// Returns the switches whose release may serve a request with these start and end times.
    pub fn allowed(&self, sent: Instant, received: Instant) -> &[Switch] {
        let acknowledged = |switch: &Switch| switch.acknowledged <= sent;
        let first = self.0.iter().rposition(acknowledged).unwrap_or(0);
        let requested = self.0.iter().filter(|switch| switch.requested <= received);
        self.0.get(first..requested.count()).unwrap_or_default()
    }

    /// Returns the switch that activated `release` for a request with these start and end times,
    /// and the switch after it.
    pub fn active_period(
        &self,
        release: &str,
        sent: Instant,
        received: Instant,
    ) -> Option<(&Switch, Option<&Switch>)> {
        let allowed = self.allowed(sent, received);
        let activation = allowed.iter().rfind(|switch| switch.release == release)?;
        let end = self
            .0
            .iter()
            .find(|switch| switch.requested > activation.requested);
        Some((activation, end))
    }

    /// Checks responses, each given as the time of the request, the time of the response and the
    /// release.
    pub fn check<'a>(
        &self,
        responses: impl Iterator<Item = (Instant, Instant, &'a str)>,
    ) -> CheckResult {
        let mut result = CheckResult::default();
        for (sent, received, release) in responses {
            let allowed = self.allowed(sent, received);
            result.responses += 1;
            result.unambiguous += usize::from(allowed.len() == 1);
            if !allowed.iter().any(|switch| switch.release == release) {
                let names: Vec<&str> = allowed.iter().map(|s| s.release.as_str()).collect();
                result.wrong.push(format!(
                    "{release:?} responded after {:?}, but only {names:?} were valid",
                    received.duration_since(sent)
                ));
            }
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    /// Returns switches that are requested every 100 ms and acknowledged 10 ms later.
    fn history(began: Instant) -> Switches {
        let switch = |(index, release): (u64, &str)| Switch {
            release: release.to_owned(),
            requested: began + Duration::from_millis(100 * index),
            acknowledged: began + Duration::from_millis(100 * index + 10),
        };
        let releases = ["one", "two", "three", "one"];
        Switches((0..).zip(releases).map(switch).collect())
    }

    #[test]
    fn a_response_is_checked_against_the_switches_during_its_request() {
        let began = Instant::now();
        let switches = history(began);
        let cases = [
            // Between switches, only one release is valid.
            (50, 60, "one", true),
            (50, 60, "two", false),
            (150, 160, "two", true),
            // Invalid: a switch to a newer release was acknowledged before the request.
            (111, 120, "one", false),
            (211, 220, "two", false),
            // During a switch, and for a request that was sent before it, both are valid.
            (105, 106, "one", true),
            (105, 106, "two", true),
            (90, 190, "two", true),
            (90, 190, "one", true),
            // The activation was not requested yet.
            (90, 99, "two", false),
            (105, 150, "three", false),
            // A release is activated a second time.
            (320, 330, "one", true),
            (220, 250, "one", false),
        ];
        for (sent, received, release, valid) in cases {
            let at = |ms: u64| began + Duration::from_millis(ms);
            let response = (at(sent), at(received), release);
            let result = switches.check(std::iter::once(response));
            assert_eq!(
                result.wrong.is_empty(),
                valid,
                "{sent} {received} {release}"
            );
        }
    }

    #[test]
    fn an_active_period_ends_with_the_next_switch() {
        let began = Instant::now();
        let switches = history(began);
        let at = |ms: u64| began + Duration::from_millis(ms);
        let end = |release, sent, received| {
            let (_, end) = switches.active_period(release, at(sent), at(received))?;
            Some(end.map(|end| end.release.clone()))
        };
        assert_eq!(end("two", 150, 160), Some(Some("three".to_owned())));
        assert_eq!(end("two", 105, 106), Some(Some("three".to_owned())));
        assert_eq!(end("one", 320, 330), Some(None));
        assert_eq!(end("three", 150, 160), None);
    }
}
