//! Ejects an upstream that fails requests while the others of its release serve theirs.
//!
//! What fails everywhere ejects nothing, so a guard still sees the errors of a bad release. Concurrent
//! updates can lose an outcome, which only delays a decision.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};

/// So many failures in a row, or [`MANY`] among the last 32 outcomes, are suspect.
const IN_A_ROW: u32 = 5;
const MANY: u32 = 12;
/// The first ejection. Each further one adds as much, up to [`MAX_STEPS`] times.
const STEP_MS: u64 = 10_000;
const MAX_STEPS: u32 = 3;
/// A slow page can occupy the only worker of an app for a few seconds.
const SILENCE_MS: u64 = 8_000;

#[derive(Debug, Default)]
pub(crate) struct Outlier {
    /// The last outcomes, the newest in the lowest bit. A set bit is a failure.
    outcomes: AtomicU32,
    succeeded_ms: AtomicU64,
    /// The first of those failures, or the last ejection.
    failing_since_ms: AtomicU64,
    /// The ejections since it last had no failures.
    ejections: AtomicU32,
    until_ms: AtomicU64,
    /// When it had last ignored a request for [`SILENCE_MS`].
    silent_ms: AtomicU64,
}

impl Outlier {
    pub(super) fn is_ejected(&self, now_ms: u64) -> bool {
        now_ms < self.until_ms.load(Relaxed)
    }

    /// Whether it has failed again after an ejection.
    pub(super) fn keeps_failing(&self, now_ms: u64) -> bool {
        self.is_ejected(now_ms) && self.ejections.load(Relaxed) > 1
    }

    /// Whether it has lately stopped answering. One that has never answered may be warming up.
    pub(super) fn is_silent(&self, now_ms: u64) -> bool {
        self.is_ejected(now_ms)
            && (1..self.silent_ms.load(Relaxed)).contains(&self.succeeded_ms.load(Relaxed))
    }

    pub(crate) fn record_success(&self, now_ms: u64) {
        self.succeeded_ms.store(now_ms, Relaxed);
        self.outcomes
            .store(self.outcomes.load(Relaxed) << 1, Relaxed);
    }

    /// Returns whether this ejects it. `others` has `None` for each that could take no more requests.
    pub(super) fn record_failure<'a>(
        &self,
        others: impl Iterator<Item = Option<&'a Self>>,
        now_ms: u64,
    ) -> bool {
        if self.is_ejected(now_ms) {
            return false;
        }
        let outcomes = self.outcomes.load(Relaxed) << 1 | 1;
        self.outcomes.store(outcomes, Relaxed);
        if outcomes == 1 {
            self.failing_since_ms.store(now_ms, Relaxed);
            self.ejections.store(0, Relaxed);
        }
        if outcomes.trailing_ones() < IN_A_ROW && outcomes.count_ones() < MANY {
            return false;
        }
        let works = |it: &Self| {
            it.outcomes.load(Relaxed).count_ones() * 4 <= outcomes.count_ones()
                && it.succeeded_ms.load(Relaxed) > self.failing_since_ms.load(Relaxed)
        };
        self.eject(others, works, now_ms)
    }

    /// Like [`Self::record_failure`], for a request that has got no response. If the upstream has been
    /// silent since, it hangs. A quiet site would take minutes to prove that with more requests.
    pub(super) fn record_ignored<'a>(
        &self,
        others: impl Iterator<Item = Option<&'a Self>> + Clone,
        sent_ms: u64,
        now_ms: u64,
    ) -> bool {
        let has_answered = |it: &Self| it.succeeded_ms.load(Relaxed) >= sent_ms;
        // One is enough, because most upstreams of a quiet site get no request in that time.
        let hangs = others.clone().flatten().any(has_answered) && !has_answered(self);
        if !hangs {
            return false;
        }
        if self.succeeded_ms.load(Relaxed) > self.failing_since_ms.load(Relaxed) {
            self.ejections.store(0, Relaxed);
        }
        let works = |it: &Self| it.outcomes.load(Relaxed) & 1 == 0;
        let ejects = !self.is_ejected(now_ms) && self.eject(others, works, now_ms);
        if self.is_ejected(now_ms) && now_ms >= sent_ms + SILENCE_MS {
            self.silent_ms.store(now_ms, Relaxed);
            (self.until_ms).store(now_ms + STEP_MS * u64::from(MAX_STEPS), Relaxed);
        }
        ejects
    }

    fn eject<'a>(
        &self,
        others: impl Iterator<Item = Option<&'a Self>>,
        works: impl Fn(&Self) -> bool,
        now_ms: u64,
    ) -> bool {
        let (all, working) = others.fold((1, 0), |(all, working), it| {
            (all + 1, working + usize::from(it.is_some_and(&works)))
        });
        let until_ms =
            now_ms + STEP_MS * u64::from((self.ejections.load(Relaxed) + 1).min(MAX_STEPS));
        // Half of the upstreams stay, and only one of several threads counts the ejection.
        let ejects = working * 2 >= all && self.until_ms.swap(until_ms, Relaxed) <= now_ms;
        if ejects {
            self.ejections.fetch_add(1, Relaxed);
            self.failing_since_ms.store(now_ms, Relaxed);
        }
        ejects
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends a request each 10 ms for 25 s, in turn. Returns the failures, and which upstreams keep failing.
    fn run(fails: impl Fn(usize, u64) -> bool) -> (u32, [bool; 3]) {
        let (all, mut failures): ([Outlier; 3], _) = Default::default();
        for (index, now) in (0..3).cycle().zip((0..25_000).step_by(10)) {
            match &all[index] {
                it if it.is_ejected(now) => {}
                it if fails(index, now) => {
                    failures += 1;
                    it.record_failure([1, 2].into_iter().map(|it| all.get((index + it) % 3)), now);
                }
                it => it.record_success(now),
            }
        }
        (failures, all.map(|it| it.keeps_failing(25_000)))
    }

    #[test]
    fn only_a_lasting_failure_beside_working_upstreams_is_reported() {
        assert_eq!(run(|index, _| index == 0), (6, [true, false, false]));
        assert_eq!(
            run(|index, now| index == 0 && now % 60 == 0),
            (13, [true, false, false]),
            "half of its requests"
        );
        assert_eq!(
            run(|index, now| index == 0 && now < 5_000),
            (5, [false; 3]),
            "it has recovered"
        );
        assert_eq!(
            run(|_, now| now >= 5_000),
            (2_000, [false; 3]),
            "the database is down"
        );
        assert_eq!(
            run(|_, now| now % 20 == 0),
            (1_250, [false; 3]),
            "a broken page"
        );
        assert_eq!(
            run(|index, _| index > 0).1,
            [false; 3],
            "one cannot take all requests"
        );
    }

    /// In each of two minutes, the first of five upstreams ignores a request from second 10 to 20, and
    /// the first two answer another at their second, if any. Returns whether it was ejected, and keeps failing.
    fn ignore_twice(answers: [Option<u64>; 2]) -> [(bool, bool); 2] {
        let all: [Outlier; 5] = Default::default();
        [0, 60_000].map(|minute| {
            for (it, second) in all.iter().zip(answers) {
                second.inspect(|second| it.record_success(minute + second * 1_000));
            }
            let (sent, now) = (minute + 10_000, minute + 20_000);
            let is_ejected = all[0].record_ignored(all[1..].iter().map(Some), sent, now);
            (is_ejected, all[0].keeps_failing(now))
        })
    }

    #[test]
    fn silence_beside_a_working_upstream_ejects_at_once() {
        let (spared, ejected) = ((false, false), (true, false));
        assert_eq!(ignore_twice([None, Some(15)]), [ejected, (true, true)]);
        let cases = [
            ([Some(5), Some(15)], ejected, "it recovers in between"),
            ([Some(15), Some(15)], spared, "it works off a queue"),
            ([Some(5), Some(5)], spared, "the database hangs"),
        ];
        for (answers, want, why) in cases {
            assert_eq!(ignore_twice(answers), [want; 2], "{why}");
        }
    }

    #[test]
    fn only_a_long_silence_after_an_answer_is_reported() {
        for (has_answered, waited, want) in [(true, 9, true), (true, 4, false), (false, 9, false)] {
            let [own, other]: [Outlier; 2] = Default::default();
            has_answered.then(|| own.record_success(5_000));
            other.record_success(11_000);
            own.record_ignored([Some(&other)].into_iter(), 10_000, (10 + waited) * 1_000);
            assert_eq!(own.is_silent(40_000), want);
            assert_eq!(own.is_ejected(40_000), waited > 8);
            assert!(!own.is_silent(50_000), "it is long ago");
            own.record_success(35_000);
            assert!(!own.is_silent(40_000), "it has answered again");
        }
    }
}
