//! Counts the results of startup and liveness checks towards their thresholds.

use fleet_model::process::assignment::{CheckKind, RepeatedCheck};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Streak {
    passed: u32,
    /// The number of failures since `success_threshold` was last reached. Fewer successes do not
    /// reset it.
    failed: u32,
    last_failure: Option<String>,
}

/// Whether a threshold has been reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Threshold {
    Pending,
    Passed,
    Failed,
}

impl Streak {
    /// Records the result of one check.
    pub(crate) fn observe(
        &mut self,
        result: Result<(), String>,
        check: &RepeatedCheck,
    ) -> Threshold {
        match result {
            Ok(()) => {
                self.passed = self.passed.saturating_add(1);
                if self.passed < check.success_threshold {
                    return Threshold::Pending;
                }
                self.failed = 0;
                self.last_failure = None;
                Threshold::Passed
            }
            Err(reason) => {
                self.passed = 0;
                self.failed = self.failed.saturating_add(1);
                self.last_failure = Some(reason);
                match self.failed >= check.failure_threshold {
                    true => Threshold::Failed,
                    false => Threshold::Pending,
                }
            }
        }
    }

    pub(crate) fn last_failure(&self) -> Option<&str> {
        self.last_failure.as_deref()
    }

    /// Returns a message such as `GET /alive failed 3 times in a row: answered with status 500`.
    pub(crate) fn message(&self, check: &RepeatedCheck) -> String {
        let target = match check.kind {
            CheckKind::Http => format!("GET {}", check.path),
            CheckKind::Grpc => "the gRPC health check".to_owned(),
            CheckKind::Tcp | CheckKind::Command | CheckKind::Uptime => {
                "a connection to its port".to_owned()
            }
        };
        let times = self.failed;
        let last = self.last_failure().unwrap_or("no answer");
        match times {
            1 => format!("{target} failed: {last}"),
            _ => format!("{target} failed {times} times in a row: {last}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::assignment::testing::check;

    /// Applies a sequence of checks (`+` passed, `-` failed) and returns the state after each: `.`
    /// for pending, `p` for passed and `f` for failed.
    fn thresholds_after(success_threshold: u32, failure_threshold: u32, checks: &str) -> String {
        let check = RepeatedCheck {
            success_threshold,
            failure_threshold,
            ..check("/alive")
        };
        let mut streak = Streak::default();
        let step = |answer| {
            let result = match answer {
                '+' => Ok(()),
                _ => Err("no".to_owned()),
            };
            match streak.observe(result, &check) {
                Threshold::Pending => '.',
                Threshold::Passed => 'p',
                Threshold::Failed => 'f',
            }
        };
        checks.chars().map(step).collect()
    }

    #[test]
    fn failures_add_up_until_enough_checks_pass_in_a_row() {
        let cases = [
            (1, 3, "---", "..f"),
            (1, 3, "--+--+---", "..p..p..f"),
            (2, 3, "--+---", "...f"),
            (2, 2, "+-++", "...p"),
            (1, 1, "-", "f"),
        ];
        for (success, failure, checks, expected) in cases {
            let found = thresholds_after(success, failure, checks);
            assert!(found.starts_with(expected), "{checks}: {found}");
        }
    }

    #[test]
    fn the_message_has_the_target_the_count_and_the_last_failure() {
        let check = check("/alive");
        let mut streak = Streak::default();
        for _ in 0..3 {
            streak.observe(Err("answered with status 500".to_owned()), &check);
        }
        let expected = "GET /alive failed 3 times in a row: answered with status 500";
        assert_eq!(streak.message(&check), expected);
    }
}
