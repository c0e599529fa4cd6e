//! The counters of one upstream between two reports to the control plane.
//!
//! The counters are sharded and relaxed, so a request touches only cache lines of its own core.
//! Reading resets them. A single report is not an atomic snapshot, but the sum over all reports is
//! exact.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use fleet_proto::internal::FrontendLoad;

use crate::shards::Sharded;

/// The number of latency buckets. `FrontendLoad` in ingress.proto defines their bounds.
pub(crate) const BUCKETS: usize = 128;

/// How an attempt ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// A response head arrived.
    Responded { status: u16, latency: Duration },
    /// The upstream accepted a forwarded TCP connection, or sent its first reply to a UDP client.
    Connected { latency: Duration },
    /// The connection was refused or reset, or the request timed out.
    Failed,
}

#[derive(Debug)]
pub(crate) struct Load(Sharded<Counters>);

#[derive(Debug)]
struct Counters {
    /// Requests sent, with or without a response.
    sent: AtomicU64,
    /// Requests that got a response, plus `Outcome::Connected` attempts.
    requests: AtomicU64,
    client_errors: AtomicU64,
    server_errors: AtomicU64,
    connection_errors: AtomicU64,
    refused: AtomicU64,
    histogram: [AtomicU32; BUCKETS],
}

impl Load {
    pub(crate) fn new() -> Self {
        Self(Sharded::new())
    }

    pub(crate) fn count_sent(&self) {
        self.0.local().sent.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn count_refused(&self) {
        self.0.local().refused.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn count(&self, outcome: Outcome) {
        let counters = self.0.local();
        match outcome {
            Outcome::Responded { status, latency } => {
                counters.requests.fetch_add(1, Ordering::Relaxed);
                if (500..600).contains(&status) {
                    counters.server_errors.fetch_add(1, Ordering::Relaxed);
                } else if (400..500).contains(&status) {
                    counters.client_errors.fetch_add(1, Ordering::Relaxed);
                }
                counters.histogram[bucket(latency)].fetch_add(1, Ordering::Relaxed);
            }
            // The time to connect does not depend on the app's load, so it is left out of the
            // histogram.
            Outcome::Connected { .. } => {
                counters.requests.fetch_add(1, Ordering::Relaxed);
            }
            Outcome::Failed => {
                counters.connection_errors.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    /// Returns the counters since the last call, and resets them.
    pub(crate) fn take(&self) -> FrontendLoad {
        let mut report = FrontendLoad::default();
        let mut histogram = [0u32; BUCKETS];
        for counters in self.0.iter() {
            report.sent += take(&counters.sent);
            report.refused += take(&counters.refused);
            report.connection_errors += take(&counters.connection_errors);
            let requests = take(&counters.requests);
            if requests == 0 {
                continue;
            }
            report.requests += requests;
            report.client_errors += take(&counters.client_errors);
            report.server_errors += take(&counters.server_errors);
            for (sum, count) in histogram.iter_mut().zip(&counters.histogram) {
                if count.load(Ordering::Relaxed) != 0 {
                    *sum = sum.saturating_add(count.swap(0, Ordering::Relaxed));
                }
            }
        }
        let buckets = histogram
            .iter()
            .enumerate()
            .filter(|(_, count)| **count != 0);
        (report.latency_bucket, report.latency_count) = buckets
            .map(|(bucket, count)| (bucket as u32, *count))
            .unzip();
        report
    }
}

impl Default for Counters {
    fn default() -> Self {
        Self {
            sent: AtomicU64::new(0),
            requests: AtomicU64::new(0),
            client_errors: AtomicU64::new(0),
            server_errors: AtomicU64::new(0),
            connection_errors: AtomicU64::new(0),
            refused: AtomicU64::new(0),
            histogram: [const { AtomicU32::new(0) }; BUCKETS],
        }
    }
}

fn take(counter: &AtomicU64) -> u64 {
    if counter.load(Ordering::Relaxed) == 0 {
        0
    } else {
        counter.swap(0, Ordering::Relaxed)
    }
}

/// There are four buckets per power of two, so a bucket's width is at most a quarter of its lower
/// bound.
fn bucket(latency: Duration) -> usize {
    let micros = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
    if micros < 4 {
        return micros as usize;
    }
    let exponent = micros.ilog2() as usize;
    let quarter = ((micros >> (exponent - 2)) & 3) as usize;
    (4 * (exponent - 1) + quarter).min(BUCKETS - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_are_contiguous_and_grow() {
        let mut last = 0;
        for micros in 0..100_000 {
            let now = bucket(Duration::from_micros(micros));
            assert!(
                now == last || now == last + 1,
                "{micros} us jumps from {last} to {now}"
            );
            last = now;
        }
        assert_eq!(bucket(Duration::from_secs(1 << 30)), BUCKETS - 1);
    }

    #[test]
    fn take_resets_the_counters() {
        let load = Load::new();
        load.count_sent();
        for status in [200, 404, 503] {
            let latency = Duration::from_micros(4);
            load.count(Outcome::Responded { status, latency });
        }
        load.count(Outcome::Failed);
        let expected = FrontendLoad {
            sent: 1,
            requests: 3,
            client_errors: 1,
            server_errors: 1,
            connection_errors: 1,
            latency_bucket: vec![4],
            latency_count: vec![3],
            ..FrontendLoad::default()
        };
        assert_eq!(load.take(), expected);
        assert_eq!(load.take(), FrontendLoad::default());
        load.count_sent();
        assert_eq!(load.take().sent, 1, "counted without a response");
    }
}
