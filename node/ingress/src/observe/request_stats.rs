//! The request counters of one release. They are split into per-thread shards, so that threads do
//! not contend for them.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use crate::protocol::error_page;
use crate::shards::{Padded, Sharded};

/// The upper bounds of the latency buckets, in seconds. They are the Prometheus defaults with
/// additions at both ends, because local apps often respond within 5 ms and the default timeout is
/// 60 s.
pub(crate) const LATENCY_BUCKET_BOUNDS: [f64; 14] = [
    0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 60.0,
];

/// The values of the `code` label. "none" means that the client disconnected before the response,
/// or that the status was 600 or above.
pub(crate) const STATUS_CLASSES: [&str; 6] = ["none", "1xx", "2xx", "3xx", "4xx", "5xx"];

#[derive(Debug)]
pub(crate) struct RequestStats {
    pub(crate) labels: ReleaseLabels,
    /// Allocated on the first request, because most routes of a large table get none.
    shards: OnceLock<Sharded<ShardRef>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ReleaseLabels {
    pub(crate) app: String,
    pub(crate) environment: String,
    pub(crate) release: String,
}

/// Each unfinished request holds one.
pub(super) type ShardRef = Arc<Padded<Shard>>;

/// The counters of one shard, in the same order as [`Totals`].
#[derive(Debug)]
pub(super) struct Shard([AtomicU64; FIELDS]);

/// A snapshot of the counters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Totals([u64; FIELDS]);

/// The values that one request adds to the counters.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RequestSummary {
    /// 0 if there was no response.
    pub(super) status: u16,
    /// The time until the response head.
    pub(super) latency: Option<Duration>,
    /// Bytes from the client: the request body, or the data of an upgraded connection.
    pub(super) received: u64,
    /// The same for bytes to the client.
    pub(super) sent: u64,
    pub(super) retries: u32,
    /// The retries of a request that an upstream may already have received.
    pub(super) resends: u32,
    /// For an error page, the index of its reason in `error_page::REASON_LABELS`.
    pub(super) reason: Option<usize>,
}

/// The offsets of the counters in [`Shard`] and [`Totals`].
const CLASS: usize = 0;
const LATENCY: usize = CLASS + STATUS_CLASSES.len();
const LATENCY_MICROS: usize = LATENCY + LATENCY_BUCKET_BOUNDS.len() + 1;
const RECEIVED: usize = LATENCY_MICROS + 1;
const SENT: usize = RECEIVED + 1;
const RETRIES: usize = SENT + 1;
const RESENDS: usize = RETRIES + 1;
const EJECTIONS: usize = RESENDS + 1;
const CACHE_HITS: usize = EJECTIONS + 1;
const PAGES: usize = CACHE_HITS + 1;
const FIELDS: usize = PAGES + error_page::REASON_LABELS.len();

impl ReleaseLabels {
    pub(crate) fn new(app: &str, environment: &str, release: &str) -> Self {
        Self {
            app: app.to_owned(),
            environment: environment.to_owned(),
            release: release.to_owned(),
        }
    }
}

impl RequestStats {
    /// The counters for requests that belong to no release, such as those for an unknown host.
    pub(super) fn unrouted() -> Self {
        Self::new(ReleaseLabels::default())
    }

    pub(crate) fn new(labels: ReleaseLabels) -> Self {
        Self {
            labels,
            shards: OnceLock::new(),
        }
    }

    /// Returns the shard of the calling thread.
    pub(super) fn shard(&self) -> &ShardRef {
        self.shards.get_or_init(Sharded::new).local()
    }

    pub(crate) fn count_cache_hit(&self) {
        self.shard().0.add(CACHE_HITS, 1);
    }

    pub(crate) fn count_ejection(&self) {
        self.shard().0.add(EJECTIONS, 1);
    }

    /// Returns the current totals, or `None` if nothing has been counted yet.
    pub(super) fn totals(&self) -> Option<Totals> {
        let mut totals = Totals::default();
        for shard in self.shards.get()?.iter() {
            totals.add(&shard.0.read());
        }
        Some(totals)
    }

    /// Returns the final totals, or `None` while a request still references a shard. The exclusive
    /// borrow guarantees that no new request can start.
    pub(super) fn close(&mut self) -> Option<Totals> {
        let mut totals = Totals::default();
        if let Some(shards) = self.shards.get_mut() {
            for shard in shards.iter_mut() {
                totals.add(&Arc::get_mut(shard)?.0.read());
            }
        }
        Some(totals)
    }
}

impl Shard {
    pub(super) fn record(&self, summary: &RequestSummary) {
        let class = usize::from(summary.status / 100);
        let class = if class < STATUS_CLASSES.len() {
            class
        } else {
            0
        };
        self.add(CLASS + class, 1);
        if let Some(latency) = summary.latency {
            let micros = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
            self.add(LATENCY + bucket(latency), 1);
            self.add(LATENCY_MICROS, micros);
        }
        // Skip the atomic addition for values that are 0, as most of these are.
        let optional_counts = [
            (RECEIVED, summary.received),
            (SENT, summary.sent),
            (RETRIES, summary.retries.into()),
            (RESENDS, summary.resends.into()),
        ];
        for (field, value) in optional_counts {
            if value != 0 {
                self.add(field, value);
            }
        }
        if let Some(reason) = summary.reason {
            self.add(PAGES + reason, 1);
        }
    }

    fn add(&self, field: usize, value: u64) {
        self.0[field].fetch_add(value, Ordering::Relaxed);
    }

    fn read(&self) -> Totals {
        Totals(std::array::from_fn(|field| {
            self.0[field].load(Ordering::Relaxed)
        }))
    }
}

fn bucket(latency: Duration) -> usize {
    let seconds = latency.as_secs_f64();
    LATENCY_BUCKET_BOUNDS.partition_point(|bound| *bound < seconds)
}

impl Default for Shard {
    fn default() -> Self {
        Self(std::array::from_fn(|_| AtomicU64::new(0)))
    }
}

impl Default for Totals {
    fn default() -> Self {
        Self([0; FIELDS])
    }
}

impl Totals {
    pub(super) fn add(&mut self, other: &Self) {
        for (total, value) in self.0.iter_mut().zip(&other.0) {
            *total += value;
        }
    }

    /// Returns the requests for each of [`STATUS_CLASSES`].
    pub(crate) fn requests(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let counts = &self.0[CLASS..LATENCY];
        STATUS_CLASSES.into_iter().zip(counts.iter().copied())
    }

    /// Returns the error pages for each reason.
    pub(crate) fn error_pages(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let counts = &self.0[PAGES..];
        error_page::REASON_LABELS
            .into_iter()
            .zip(counts.iter().copied())
    }

    /// Returns the count of each bucket. The last is for values above all
    /// [`LATENCY_BUCKET_BOUNDS`].
    pub(crate) fn latency(&self) -> &[u64] {
        &self.0[LATENCY..LATENCY_MICROS]
    }

    /// Returns the sum of all latencies.
    pub(crate) fn latency_seconds(&self) -> f64 {
        Duration::from_micros(self.0[LATENCY_MICROS]).as_secs_f64()
    }

    pub(crate) fn received(&self) -> u64 {
        self.0[RECEIVED]
    }

    pub(crate) fn sent(&self) -> u64 {
        self.0[SENT]
    }

    pub(crate) fn retries(&self) -> u64 {
        self.0[RETRIES]
    }

    pub(crate) fn resends(&self) -> u64 {
        self.0[RESENDS]
    }

    pub(crate) fn cache_hits(&self) -> u64 {
        self.0[CACHE_HITS]
    }

    pub(crate) fn ejections(&self) -> u64 {
        self.0[EJECTIONS]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary(status: u16, millis: u64) -> RequestSummary {
        RequestSummary {
            status,
            latency: Some(Duration::from_millis(millis)),
            ..RequestSummary::default()
        }
    }

    #[test]
    fn statuses_and_latencies_are_counted_in_the_right_buckets() {
        let stats = RequestStats::unrouted();
        assert_eq!(stats.totals(), None, "nothing was counted");
        for status in [101, 200, 204, 308, 404, 599, 600, 999] {
            stats.shard().0.record(&summary(status, 1));
        }
        stats.shard().0.record(&RequestSummary::default());
        let totals = stats.totals().unwrap();
        let requests: Vec<_> = totals.requests().collect();
        let expected = [
            ("none", 3),
            ("1xx", 1),
            ("2xx", 2),
            ("3xx", 1),
            ("4xx", 1),
            ("5xx", 1),
        ];
        assert_eq!(requests, expected);
        assert_eq!(
            totals.latency().iter().sum::<u64>(),
            8,
            "one request had no response"
        );
        assert_eq!(totals.latency()[0], 8, "upper bounds are inclusive");
        assert!((totals.latency_seconds() - 0.008).abs() < 1e-9);

        stats.shard().0.record(&summary(200, 60_001));
        stats.shard().0.record(&summary(200, 60_000));
        let totals = stats.totals().unwrap();
        assert_eq!(totals.latency()[LATENCY_BUCKET_BOUNDS.len()], 1);
        assert_eq!(totals.latency()[LATENCY_BUCKET_BOUNDS.len() - 1], 1);
    }

    #[test]
    fn close_succeeds_only_without_unfinished_requests() {
        let mut stats = RequestStats::unrouted();
        let shard = Arc::clone(stats.shard());
        assert_eq!(stats.close(), None);
        shard.0.record(&summary(200, 1));
        drop(shard);
        let totals = stats.close().unwrap();
        assert_eq!(totals.requests().map(|(_, count)| count).sum::<u64>(), 1);
    }
}
