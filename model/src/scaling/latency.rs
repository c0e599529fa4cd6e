//! Histograms of the latency of responses.

use crate::Time;

/// Latencies of this minute and the one before.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Latency {
    /// The minute of `current`: its time divided by [`MINUTE`].
    minute: u64,
    current: Vec<u32>,
    previous: Vec<u32>,
}

const MINUTE: u64 = 60_000;
pub(crate) const LATENCY_BUCKETS: u32 = 128;

impl Latency {
    /// Returns the bytes of its heap allocations.
    pub(super) fn heap_size(&self) -> usize {
        (self.current.capacity() + self.previous.capacity()) * size_of::<u32>()
    }

    pub(super) fn add(&mut self, at: Time, histogram: &[(u32, u32)]) {
        let minute = at.0 / MINUTE;
        if minute != self.minute {
            let current = std::mem::take(&mut self.current);
            self.previous = if self.minute + 1 == minute {
                current
            } else {
                Vec::new()
            };
            self.minute = minute;
        }
        for (bucket, count) in histogram.iter().filter(|(b, _)| *b < LATENCY_BUCKETS) {
            let bucket = *bucket as usize;
            if self.current.len() <= bucket {
                self.current.resize(bucket + 1, 0);
            }
            self.current[bucket] = self.current[bucket].saturating_add(*count);
        }
    }

    /// Adds `other.current`, unless it is older than `self.current`. Ignores `other.previous`.
    pub(super) fn merge(&mut self, other: &Self) {
        let histogram =
            |counts: &[u32]| -> Vec<(u32, u32)> { (0..).zip(counts.iter().copied()).collect() };
        if other.minute > self.minute {
            self.add(Time(other.minute * MINUTE), &[]);
        }
        if other.minute == self.minute {
            self.add(Time(self.minute * MINUTE), &histogram(&other.current));
        }
    }

    pub(super) fn quantile(&self, now: Time, percent: u64) -> Option<u64> {
        let minute = now.0 / MINUTE;
        let histograms: &[&[u32]] = match minute.checked_sub(self.minute) {
            Some(0) => &[&self.current, &self.previous],
            Some(1) => &[&self.current],
            _ => &[],
        };
        let count_in = |bucket: u32| {
            let counts = histograms.iter().filter_map(|c| c.get(bucket as usize));
            counts.map(|count| u64::from(*count)).sum()
        };
        latency_percentile(count_in, percent)
    }
}

/// Returns the upper bound of the bucket that has the percentile, in microseconds.
pub(crate) fn latency_percentile(count_in: impl Fn(u32) -> u64, percent: u64) -> Option<u64> {
    let total = (0..LATENCY_BUCKETS)
        .map(&count_in)
        .fold(0, u64::saturating_add);
    let mut remaining = total.saturating_mul(percent).div_ceil(100).max(1);
    let bucket = (0..LATENCY_BUCKETS).find(|bucket| {
        remaining = remaining.saturating_sub(count_in(*bucket));
        remaining == 0
    });
    bucket.map(|bucket| latency_bound(bucket.into()))
}

/// The longest latency a bucket holds, in microseconds. ingress.proto defines the buckets.
#[must_use]
pub fn latency_bound(bucket: u64) -> u64 {
    if bucket < 4 {
        return bucket;
    }
    let (exponent, quarter) = (bucket / 4 + 1, bucket % 4);
    ((4 + quarter + 1) << (exponent - 2)) - 1
}
