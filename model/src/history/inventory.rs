//! Which batches a node keeps, copies and reads.

use std::collections::BTreeMap;

use fleet_wire::Wire;

use super::record::Record;
use crate::{Time, time::Millis};

/// The time between two samples.
pub const TICK: Millis = Millis::seconds(10);
const HOUR: u64 = 3_600;
const RETENTION: Millis = Millis::seconds(35 * 24 * HOUR);
/// The lengths of periods, each with the time for which it is kept.
pub(super) const TIERS: [(Millis, Millis); 4] = [
    (TICK, Millis::seconds(3 * HOUR)),
    (Millis::seconds(60), Millis::seconds(48 * HOUR)),
    (Millis::seconds(600), RETENTION),
    (Millis::seconds(HOUR), RETENTION),
];
/// Each change of leader adds a batch to a tier.
const SPARE_BATCHES: usize = 200;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Wire)]
pub struct BatchId {
    #[wire(1)]
    pub period: Millis,
    #[wire(2)]
    pub start: Time,
    /// When its leader began to collect. Several leaders can each have a part of one period.
    #[wire(3)]
    pub collector: Time,
}

/// What one leader has measured in one period. It is written again at every tick.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Batch {
    #[wire(1)]
    pub id: BatchId,
    /// Of two copies, the one with more ticks includes the other.
    #[wire(2)]
    pub ticks: u64,
    /// By series.
    #[wire(3)]
    pub records: BTreeMap<String, Record>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct Inventory {
    /// The ticks of each batch.
    #[wire(1)]
    pub batches: BTreeMap<BatchId, u64>,
}

impl Inventory {
    #[must_use]
    pub fn lacks(&self, id: &BatchId, ticks: u64) -> bool {
        self.batches.get(id).is_none_or(|own| *own < ticks)
    }

    /// Returns the oldest batches of a tier that has too many. It counts them and ignores their
    /// age, so that a wrong clock cannot erase the history.
    #[must_use]
    pub fn expired(&self, period: Millis) -> Vec<BatchId> {
        let tier = TIERS.iter().find(|tier| tier.0 == period);
        let kept = tier.map_or(0, |(period, kept)| kept.0 / period.0) as usize + SPARE_BATCHES;
        self.between(period, Time(0), Time(u64::MAX))
            .rev()
            .skip(kept)
            .collect()
    }

    #[must_use]
    pub fn select(&self, steps: &Steps) -> Vec<BatchId> {
        self.between(steps.period, steps.start, steps.at(steps.count))
            .collect()
    }

    fn between(
        &self,
        period: Millis,
        from: Time,
        to: Time,
    ) -> impl DoubleEndedIterator<Item = BatchId> {
        let first_at = |start| BatchId {
            period,
            start,
            collector: Time(0),
        };
        self.batches
            .range(first_at(from)..first_at(to))
            .map(|(id, _)| *id)
    }
}

/// The time axis of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Steps {
    period: Millis,
    start: Time,
    pub step: Millis,
    pub count: usize,
}

impl Steps {
    /// Divides a range into at most `limit` steps. Returns `None` if none of it is kept.
    #[must_use]
    pub fn new(since: Time, until: Time, limit: u64, now: Time) -> Option<Self> {
        let (since, until) = (since.max(now.minus(RETENTION)), until.min(now));
        // Steps begin at multiples of their length, so that a chart does not change as it moves.
        // That can add one.
        let wanted = until.since(since).0.div_ceil(limit.max(2) - 1);
        let kept = TIERS.iter().filter(|(_, kept)| now.since(since) <= *kept);
        let mut periods = kept.map(|(period, _)| *period);
        let finest = periods.next().filter(|_| since < until)?;
        let period = periods
            .rfind(|period| 2 * period.0 <= wanted)
            .unwrap_or(finest);
        let step = wanted.next_multiple_of(period.0);
        let start = Time(since.0 / step * step);
        let count = until.since(start).0.div_ceil(step) as usize;
        Some(Self {
            period,
            start,
            step: Millis(step),
            count,
        })
    }

    #[must_use]
    pub fn at(&self, index: usize) -> Time {
        self.start.plus(Millis(self.step.0 * index as u64))
    }

    #[must_use]
    pub fn index(&self, batch: &BatchId) -> usize {
        (batch.start.since(self.start).0 / self.step.0) as usize
    }
}
