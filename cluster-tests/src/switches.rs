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
    pub asked: Instant,
    /// When the cluster reported that the last ingress had confirmed.
    pub acknowledged: Instant,
}

/// All switches of an environment, in order.
#[derive(Clone, Debug, Default)]
pub struct Switches(pub Vec<Switch>);

/// The result of [`Switches::judge`].
#[derive(Clone, Debug, Default)]
pub struct Verdict {
    pub answers: usize,
    /// The number of responses for which only one release was valid.
    pub certain: usize,
    /// A description of each invalid response.
    pub wrong: Vec<String>,
}

impl Switches {
    /// Returns the switches whose release may serve a request with these start and end times.
    pub fn allowed(&self, sent: Instant, answered: Instant) -> &[Switch] {
        let acknowledged = |switch: &Switch| switch.acknowledged <= sent;
        let first = self.0.iter().rposition(acknowledged).unwrap_or(0);
        let asked = self.0.iter().filter(|switch| switch.asked <= answered);
        self.0.get(first..asked.count()).unwrap_or_default()
    }

    /// Returns the switch that activated `release` for such a request, and the next switch.
    pub fn reign(
        &self,
        release: &str,
        sent: Instant,
        answered: Instant,
    ) -> Option<(&Switch, Option<&Switch>)> {
        let allowed = self.allowed(sent, answered);
        let by = allowed.iter().rfind(|switch| switch.release == release)?;
        let end = self.0.iter().find(|switch| switch.asked > by.asked);
        Some((by, end))
    }

    /// Checks responses, each given as the time of the request, the time of the response and the
    /// release.
    pub fn judge<'a>(&self, answers: impl Iterator<Item = (Instant, Instant, &'a str)>) -> Verdict {
        let mut verdict = Verdict::default();
        for (sent, answered, release) in answers {
            let allowed = self.allowed(sent, answered);
            verdict.answers += 1;
            verdict.certain += usize::from(allowed.len() == 1);
            if !allowed.iter().any(|switch| switch.release == release) {
                let names: Vec<&str> = allowed.iter().map(|s| s.release.as_str()).collect();
                verdict.wrong.push(format!(
                    "{release:?} answered in {:?} where only {names:?} could",
                    answered.duration_since(sent)
                ));
            }
        }
        verdict
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    /// Returns switches that are requested every 100 ms and acknowledged 10 ms later.
    fn history(began: Instant) -> Switches {
        let switch = |(turn, release): (u64, &str)| Switch {
            release: release.to_owned(),
            asked: began + Duration::from_millis(100 * turn),
            acknowledged: began + Duration::from_millis(100 * turn + 10),
        };
        let releases = ["one", "two", "three", "one"];
        Switches((0..).zip(releases).map(switch).collect())
    }

    #[test]
    fn an_answer_is_judged_by_when_it_was_asked_for_and_given() {
        let began = Instant::now();
        let switches = history(began);
        let cases = [
            // Between switches, only one release is valid.
            (50, 60, "one", true),
            (50, 60, "two", false),
            (150, 160, "two", true),
            // The release is older than the acknowledged switch.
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
        for (sent, answered, release, right) in cases {
            let at = |ms: u64| began + Duration::from_millis(ms);
            let answer = (at(sent), at(answered), release);
            let verdict = switches.judge(std::iter::once(answer));
            assert_eq!(
                verdict.wrong.is_empty(),
                right,
                "{sent} {answered} {release}"
            );
        }
    }

    #[test]
    fn a_reign_ends_with_the_next_switch() {
        let began = Instant::now();
        let switches = history(began);
        let at = |ms: u64| began + Duration::from_millis(ms);
        let end = |release, sent, answered| {
            let (_, end) = switches.reign(release, at(sent), at(answered))?;
            Some(end.map(|end| end.release.clone()))
        };
        assert_eq!(end("two", 150, 160), Some(Some("three".to_owned())));
        assert_eq!(end("two", 105, 106), Some(Some("three".to_owned())));
        assert_eq!(end("one", 320, 330), Some(None));
        assert_eq!(end("three", 150, 160), None);
    }
}
