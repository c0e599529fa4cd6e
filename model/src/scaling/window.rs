//! The metrics of one service for autoscaling, in sliding time windows. "Usage" is the CPU and
//! memory use that workers report.
//!
//! Every metric is stored as an integral over time, such as CPU time or memory multiplied by time.
//! Reports of different frontends can therefore be added in any order, late reports lose nothing,
//! and the mean of a window is a sum and a division.

use super::{
    external_samples::ExternalSamples,
    latency::{Latency, latency_bound},
    normal::{self, Normal},
};
use crate::{
    Time,
    app::autoscaling::{Signal, Throughput},
    time::Millis,
};

/// The totals of all frontends of a service in some interval.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// The sum of the time covered by the samples of each frontend. Divided by the interval, it
    /// gives the mean number of frontends.
    pub reported_ms: u64,
    /// CPU time, in microseconds.
    pub cpu_usec: u64,
    /// Resident memory times time, in KiB x ms.
    pub memory_kib_ms: u64,
    /// Requests that ingresses sent to the frontends.
    pub requests: u64,
    /// Server errors, and attempts without a response.
    pub errors: u64,
    /// Requests in flight times time, in ms.
    pub in_flight_ms: u64,
    /// The same for those that wait in an ingress, or in the listen queue of an internal service.
    pub waiting_ms: u64,
    /// The external metric times time, in thousandths x ms.
    pub external_ms: u64,
    /// Responses without server errors, in thousandths, so that they can be spread over buckets.
    pub responses: u64,
    /// The sum of their buckets in the latency histogram, in thousandths.
    pub latency_buckets: u64,
}

impl Totals {
    /// Sets the responses from a latency histogram, without the `errors` fastest ones.
    pub(super) fn with_responses(mut self, histogram: &[(u32, u32)], mut errors: u64) -> Self {
        for (bucket, count) in histogram {
            let skipped = errors.min((*count).into());
            let count = u64::from(*count) - skipped;
            errors -= skipped;
            self.responses += count * 1000;
            self.latency_buckets += count * 1000 * u64::from((*bucket).min(127));
        }
        self
    }

    /// Returns `None` if there are fewer than `min_responses`.
    pub(super) fn throughput(&self, window: Millis, min_responses: u64) -> Option<Throughput> {
        if self.responses < min_responses.max(1) * 1000 {
            return None;
        }
        // The buckets are logarithmic, so their mean is the geometric mean of the latency.
        let mean = u128::from(self.latency_buckets) * 100 / u128::from(self.responses);
        let mean = u64::try_from(mean).ok()?.clamp(100, 12_600) - 50;
        let (low, high) = (latency_bound(mean / 100), latency_bound(mean / 100 + 1));
        Some(Throughput {
            rate: self.responses.saturating_mul(1000) / window.0.max(1),
            latency_usec: low + (high - low) * (mean % 100) / 100,
        })
    }

    fn add(&mut self, other: &Self) {
        self.combine(other, u64::saturating_add);
    }

    fn subtract(&mut self, other: &Self) {
        self.combine(other, u64::saturating_sub);
    }

    fn combine(&mut self, other: &Self, op: impl Fn(u64, u64) -> u64) {
        self.reported_ms = op(self.reported_ms, other.reported_ms);
        self.cpu_usec = op(self.cpu_usec, other.cpu_usec);
        self.memory_kib_ms = op(self.memory_kib_ms, other.memory_kib_ms);
        self.requests = op(self.requests, other.requests);
        self.errors = op(self.errors, other.errors);
        self.in_flight_ms = op(self.in_flight_ms, other.in_flight_ms);
        self.waiting_ms = op(self.waiting_ms, other.waiting_ms);
        self.external_ms = op(self.external_ms, other.external_ms);
        self.responses = op(self.responses, other.responses);
        self.latency_buckets = op(self.latency_buckets, other.latency_buckets);
    }

    /// Returns the totals multiplied by `part / whole`, rounded down.
    fn share(&self, part: u64, whole: u64) -> Self {
        let share = |amount: u64| {
            let share = u128::from(amount) * u128::from(part) / u128::from(whole.max(1));
            u64::try_from(share).unwrap_or(u64::MAX)
        };
        let mut shares = Self::default();
        shares.combine(self, |_, amount| share(amount));
        shares
    }
}

/// The windows of one service: one minute at a resolution of 1 s, and six minutes at 10 s.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceSignals {
    /// Buckets of 1 s.
    fine: Ring,
    /// Buckets of 10 s.
    coarse: Ring,
    /// The time of the first usage sample.
    first_usage: Option<Time>,
    /// The time since which no usage sample is missing.
    usage_complete_since: Option<Time>,
    latency: Latency,
    pub(crate) external: ExternalSamples,
    pub(super) normal: Option<Normal>,
    normal_updated: Time,
}

const SECOND: u64 = 1000;
const TEN_SECONDS: u64 = 10 * SECOND;
/// All nodes should have reported within this time after the first report. A gap within this time
/// only moves the start of the windows.
pub(super) const CONNECT_TIME: Millis = Millis::seconds(10);
/// The numbers of 1 s and 10 s buckets: one more than the windows need, because the current bucket
/// is incomplete and not read.
const FINE_BUCKETS: usize = 61;
const COARSE_BUCKETS: usize = 37;

impl Default for ServiceSignals {
    fn default() -> Self {
        Self {
            fine: Ring::new(SECOND, FINE_BUCKETS),
            coarse: Ring::new(TEN_SECONDS, COARSE_BUCKETS),
            first_usage: None,
            usage_complete_since: None,
            latency: Latency::default(),
            external: ExternalSamples::default(),
            normal: None,
            normal_updated: Time::default(),
        }
    }
}

impl ServiceSignals {
    /// How far back the windows reach.
    pub const RETENTION: Millis = Millis((COARSE_BUCKETS as u64 - 1) * TEN_SECONDS);

    /// Adds totals, spread evenly from `from` to `to`. A time long before the newest bucket means
    /// that the clock was set back, and clears all data.
    pub fn add(&mut self, from: Time, to: Time, totals: &Totals) {
        if self.fine.is_long_before(to) {
            *self = Self::default();
        }
        let from = Time(from.0.min(to.0));
        let length = to.since(from).0;
        let mut remainder = *totals;
        // Skip the part that is older than the windows.
        let mut start = from.0.max(to.0.saturating_sub(Self::RETENTION.0));
        let skipped = start - from.0;
        if skipped > 0 {
            remainder.subtract(&totals.share(skipped, length));
        }
        while length > 0 && start / SECOND < to.0 / SECOND {
            let end = (start / SECOND + 1) * SECOND;
            let part = totals.share(end - start, length);
            self.put(Time(start), &part);
            remainder.subtract(&part);
            start = end;
        }
        // The remainder, including rounding errors, goes to the last millisecond of the interval.
        self.put(
            Time(
                to.0.saturating_sub(u64::from(length > 0))
                    .max(start.min(to.0)),
            ),
            &remainder,
        );
    }

    fn put(&mut self, at: Time, totals: &Totals) {
        self.fine.put(at, totals);
        self.coarse.put(at, totals);
    }

    /// Records `at` as the start of the usage data if this is the first sample.
    pub fn mark_usage_reported(&mut self, at: Time) {
        self.first_usage.get_or_insert(at);
        self.usage_complete_since.get_or_insert(at);
    }

    /// Records a gap in the usage samples before `at`, which prevents scaling down until the gap
    /// has left the windows.
    pub fn mark_usage_missing(&mut self, at: Time) {
        let first = *self.first_usage.get_or_insert(at);
        if at.since(first) <= CONNECT_TIME {
            // Node agents connect to a new leader one by one. The windows begin when the last has
            // connected.
            self.first_usage = Some(first.max(at));
        }
        self.usage_complete_since = self.usage_complete_since.max(Some(at));
    }

    /// Returns the time of the first usage sample, and the time since which none is missing.
    #[must_use]
    pub fn usage_since(&self) -> Option<(Time, Time)> {
        self.first_usage.zip(self.usage_complete_since)
    }

    /// Adds a latency histogram: pairs of a bucket index (see `latency_bound`) and a count of
    /// requests.
    pub fn add_latency(&mut self, at: Time, histogram: &[(u32, u32)]) {
        self.latency.add(at, histogram);
        if at.distance(self.normal_updated) < normal::INTERVAL {
            return;
        }
        self.normal_updated = at;
        let recent = [Millis::seconds(20), Millis::seconds(60)]
            .into_iter()
            .find_map(|window| {
                let totals = self.over(window, at);
                let frontends = u32::try_from(totals.reported_ms.div_ceil(window.0)).ok()?;
                let all = totals.throughput(window, normal::MIN_RESPONSES)?;
                // The rate in a window that has just begun to fill would be too low.
                let is_full = self.first_usage?.plus(window) <= at;
                is_full.then(|| all.per_frontend(frontends))
            });
        if let Some(recent) = recent {
            self.normal = Some(Normal::update(self.normal, recent));
        }
    }

    /// The p95 latency in this minute and the one before, in microseconds; `None` without requests.
    #[must_use]
    pub fn p95_usec(&self, now: Time) -> Option<u64> {
        self.latency.quantile(now, 95)
    }

    /// Returns the totals of the complete buckets in `window` before `now`. The resolution is 1 s
    /// up to one minute, and 10 s beyond.
    #[must_use]
    pub fn over(&self, window: Millis, now: Time) -> Totals {
        if window.0 <= (FINE_BUCKETS as u64 - 1) * SECOND {
            self.fine.sum(window, now)
        } else {
            self.coarse.sum(window, now)
        }
    }

    /// Returns two maxima of the sum of `amount` in a sliding window. The first is for a window of
    /// length `slow` that ended in the last `within`, moved in steps of 10 s. The second is for a
    /// window of length `fast` inside the last `slow`, moved in steps of 1 s.
    #[must_use]
    pub fn peaks(
        &self,
        (slow, fast): (Millis, Millis),
        within: Millis,
        now: Time,
        amount: impl Fn(&Totals) -> u64,
    ) -> (u64, u64) {
        let within = Millis(within.0.saturating_add(slow.0).min(Self::RETENTION.0));
        (
            self.coarse.peak(slow, within, now, &amount),
            self.fine.peak(fast, slow, now, &amount),
        )
    }

    /// Returns the complete 10 s buckets with their start times, oldest first.
    pub fn history(&self, now: Time) -> impl Iterator<Item = (Time, Totals)> + '_ {
        let last = now.0 / TEN_SECONDS;
        (last.saturating_sub(COARSE_BUCKETS as u64 - 1)..last)
            .map(|number| (Time(number * TEN_SECONDS), self.coarse.at(number)))
    }

    /// Returns the sum of `self` and `other`, to combine the two releases of a rolling update.
    #[must_use]
    pub fn with(&self, other: &Self) -> Self {
        let mut sum = self.clone();
        sum.fine.merge(&other.fine);
        sum.coarse.merge(&other.coarse);
        // A release without samples has no ready frontends, so the times of the other release
        // apply.
        sum.first_usage = earliest(self.first_usage, other.first_usage);
        sum.usage_complete_since = earliest(self.usage_complete_since, other.usage_complete_since);
        sum.latency.merge(&other.latency);
        sum.external = self.external.with(&other.external);
        let normals = self.normal.into_iter().chain(other.normal);
        sum.normal = normals.min_by_key(|it| (!it.is_certain, it.latency_usec));
        sum
    }

    /// Returns the memory use in bytes, including heap allocations.
    #[must_use]
    pub fn size(&self) -> usize {
        size_of::<Self>()
            + (self.fine.buckets.capacity() + self.coarse.buckets.capacity()) * size_of::<Totals>()
            + self.latency.heap_size()
    }
}

fn earliest(a: Option<Time>, b: Option<Time>) -> Option<Time> {
    a.into_iter().chain(b).min()
}

/// A ring buffer of buckets of one width. The newest bucket is incomplete.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Ring {
    /// The time that one bucket covers, in ms.
    width: u64,
    buckets: Vec<Totals>,
    /// Number of the newest bucket: its time divided by the width.
    newest: u64,
}

impl Ring {
    fn new(width: u64, buckets: usize) -> Self {
        Self {
            width,
            buckets: vec![Totals::default(); buckets],
            newest: 0,
        }
    }

    fn index(&self, number: u64) -> usize {
        (number % self.buckets.len() as u64) as usize
    }

    /// Whether `at` is so old that the clock must have been set back.
    fn is_long_before(&self, at: Time) -> bool {
        at.0 / self.width + STALE_BUCKETS < self.newest
    }

    fn put(&mut self, at: Time, totals: &Totals) {
        let number = at.0 / self.width;
        if number > self.newest {
            let passed = (number - self.newest).min(self.buckets.len() as u64);
            for offset in 0..passed {
                let index = self.index(number - offset);
                self.buckets[index] = Totals::default();
            }
            self.newest = number;
        }
        if self.newest - number < self.buckets.len() as u64 {
            let index = self.index(number);
            self.buckets[index].add(totals);
        }
    }

    fn at(&self, number: u64) -> Totals {
        let retained = number <= self.newest && self.newest - number < self.buckets.len() as u64;
        if retained {
            self.buckets[self.index(number)]
        } else {
            Totals::default()
        }
    }

    fn sum(&self, window: Millis, now: Time) -> Totals {
        let end = now.0 / self.width;
        let mut sum = Totals::default();
        for number in end.saturating_sub(window.0 / self.width)..end {
            sum.add(&self.at(number));
        }
        sum
    }

    fn peak(
        &self,
        window: Millis,
        within: Millis,
        now: Time,
        amount: impl Fn(&Totals) -> u64,
    ) -> u64 {
        let end = now.0 / self.width;
        let window_buckets = window.0 / self.width;
        let (mut sum, mut peak) = (0_u64, 0);
        for number in end.saturating_sub(within.0 / self.width)..end {
            sum = sum.saturating_add(amount(&self.at(number)));
            peak = peak.max(sum);
            if let Some(first) = (number + 1).checked_sub(window_buckets)
                && first >= end.saturating_sub(within.0 / self.width)
            {
                sum = sum.saturating_sub(amount(&self.at(first)));
            }
        }
        peak
    }

    fn merge(&mut self, other: &Self) {
        let first = other.newest.saturating_sub(other.buckets.len() as u64 - 1);
        for number in first..=other.newest {
            self.put(Time(number.saturating_mul(self.width)), &other.at(number));
        }
    }
}

/// Reports can arrive out of order, but not by more than this many 1 s buckets.
const STALE_BUCKETS: u64 = 10;

impl Signal {
    pub(crate) fn amount(self, totals: &Totals) -> u64 {
        match self {
            Self::Cpu => totals.cpu_usec,
            Self::Memory => totals.memory_kib_ms,
            Self::Requests => totals.requests,
            Self::InFlight => totals.in_flight_ms,
            Self::External => totals.external_ms,
        }
    }
}
