//! Estimates how a service responds when its requests do not queue.

use crate::{app::autoscaling::Throughput, time::Millis};

/// The latency of fewer responses is mostly chance.
pub(super) const MIN_RESPONSES: u64 = 20;

/// With more requests waiting at each frontend, in thousandths, the latency may include a queue.
pub(super) const HIGH_CONCURRENCY: u64 = 8_000;

/// The time between two calls of [`Normal::update`].
pub(super) const INTERVAL: Millis = Millis::seconds(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Normal {
    /// Falls quickly, and rises by at most a factor of two per hour.
    pub latency_usec: u64,
    /// The highest rate that one frontend has served at about this latency, in thousandths.
    pub peak_rate: u64,
    /// Whether the service has been seen below [`HIGH_CONCURRENCY`].
    pub is_certain: bool,
}

impl Normal {
    /// `recent` is the throughput of one frontend.
    pub(super) fn update(before: Option<Self>, recent: Throughput) -> Self {
        let (old, new) = (
            before.map_or(recent.latency_usec, |it| it.latency_usec),
            recent.latency_usec,
        );
        let latency_usec = match new {
            _ if new < old / 2 => new,
            _ if new < old => old - (old - new) / 8,
            _ => new.min(old + old.div_ceil(500)),
        };
        let is_calm = new < 2 * latency_usec && latency_usec >= old / 2;
        let peak_rate = before.map_or(0, |it| it.peak_rate);
        let is_certain =
            before.is_some_and(|it| it.is_certain) || recent.concurrency() < HIGH_CONCURRENCY;
        Self {
            latency_usec,
            peak_rate: peak_rate.max(if is_calm { recent.rate } else { 0 }),
            is_certain,
        }
    }
}
