//! The sequential test of a canary (docs/adr/0029-canaries.md). It may be evaluated after every
//! response without raising the rate of false alarms.

use std::{collections::BTreeMap, fmt};

/// The factors by which a bad release may raise a rate. The test averages over them.
const RISK_RATIOS: [f64; 4] = [1.5, 3.0, 10.0, 100.0];
/// An equal release ever reaches this likelihood ratio with a probability of at most its inverse.
const ALARM_RATIO: f64 = 1_000.0;
/// The same for a release that is worse by [`MARGIN`] and passes.
const PASS_RATIO: f64 = 50.0;
/// A step passes when the rate has risen by less than this, or by less than half.
const MARGIN: f64 = 0.015;
/// The first responses of a step can be slow because of cold caches.
const WARM_UP: u64 = 50;
/// A smaller difference can come from the placement of the frontends.
const LATENCY_TOLERANCE_MICROS: u64 = 5_000;
const PERCENTILES: [u64; 2] = [50, 90];

/// The responses of one release.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sample {
    pub all: u64,
    pub failed: u64,
    /// The counts by the upper bound of their bucket, in microseconds.
    pub latencies: BTreeMap<u64, u64>,
}

/// The responses of both releases in the same period.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Comparison {
    new: Sample,
    old: Sample,
}

/// In the order of precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    Passed,
    Undecided,
    Slower,
    MoreErrors,
}

/// How many of all responses were bad.
#[derive(Clone, Copy)]
struct Rate {
    bad: f64,
    all: f64,
}

impl Sample {
    fn errors(&self) -> Rate {
        Rate {
            bad: self.failed.min(self.all) as f64,
            all: self.all as f64,
        }
    }

    fn slower_than(&self, micros: u64) -> Rate {
        let above = |micros| {
            self.latencies
                .range(micros..)
                .map(|(_, count)| *count as f64)
                .sum()
        };
        Rate {
            bad: above(micros + 1),
            all: above(0),
        }
    }

    fn percentile(&self, percent: u64) -> u64 {
        let (all, mut below): (u64, u64) = (self.latencies.values().sum(), 0);
        let found = self.latencies.iter().find(|(_, count)| {
            below += **count;
            below * 100 >= all * percent
        });
        found.map_or(0, |(micros, _)| *micros)
    }
}

impl Comparison {
    pub fn add(&mut self, is_new: bool, more: &Sample) {
        let is_warm = self.new.all >= WARM_UP;
        let sample = if is_new { &mut self.new } else { &mut self.old };
        sample.all = sample.all.saturating_add(more.all);
        sample.failed = sample.failed.saturating_add(more.failed);
        for (micros, count) in more.latencies.iter().filter(|_| is_warm) {
            *sample.latencies.entry(*micros).or_default() += count;
        }
    }

    #[must_use]
    pub fn verdict(&self) -> Verdict {
        let latencies = PERCENTILES.map(|percent| {
            let usual = self.old.percentile(percent);
            let tolerated = usual + LATENCY_TOLERANCE_MICROS.max(usual / 4 + 1);
            let new = self.new.slower_than(tolerated);
            // Concurrent requests are slow together, so a few are no evidence.
            match new.all < WARM_UP as f64 {
                true => Verdict::Undecided,
                false => compare(new, self.old.slower_than(usual), Verdict::Slower),
            }
        });
        latencies.into_iter().fold(
            compare(self.new.errors(), self.old.errors(), Verdict::MoreErrors),
            Verdict::max,
        )
    }
}

fn compare(new: Rate, old: Rate, worse: Verdict) -> Verdict {
    if new.all == 0.0 || old.all == 0.0 {
        return Verdict::Undecided;
    }
    // If the releases are equal, a bad response comes from the new one with this probability,
    // whatever the rate is and however it changes.
    let share = new.all / (new.all + old.all);
    let ratios = RISK_RATIOS.map(|risk| {
        (new.bad * risk.ln() - (new.bad + old.bad) * (risk * share + 1.0 - share).ln()).exp()
    });
    if ratios.iter().sum::<f64>() / ratios.len() as f64 >= ALARM_RATIO {
        return worse;
    }
    let usual = (old.bad + 0.5) / (old.all + 1.0);
    let raised = usual + MARGIN.max(usual / 2.0).min((1.0 - usual) / 2.0);
    let evidence = new.bad * (usual / raised).ln()
        + (new.all - new.bad) * ((1.0 - usual) / (1.0 - raised)).ln();
    if evidence >= PASS_RATIO.ln() {
        Verdict::Passed
    } else {
        Verdict::Undecided
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { new, old } = self;
        write!(
            f,
            "{} of {} requests failed (old: {} of {})",
            new.failed, new.all, old.failed, old.all
        )?;
        for percent in PERCENTILES
            .into_iter()
            .filter(|_| !new.latencies.is_empty())
        {
            let [new, old] = [new, old].map(|it| it.percentile(percent).div_ceil(1_000));
            write!(f, ", p{percent} {new} ms (old: {old} ms)")?;
        }
        Ok(())
    }
}
