//! The measurements of one service or node in one period.

use std::collections::{BTreeMap, BTreeSet};

use fleet_wire::Wire;

use crate::State;
use crate::{
    Time,
    ids::{EnvironmentKey, NodeId},
    scaling::latency_percentile,
};

/// The name of a service completes it. The prefix itself is the series of the environment's marks.
#[must_use]
pub fn series_prefix(state: &State, key: &EnvironmentKey) -> String {
    let environment = state.stored_key(key);
    format!("{}/{}/", environment.app, environment.name)
}

#[must_use]
pub fn node_series(node: NodeId) -> String {
    format!("/{}/", node.0)
}

/// The numbers are stored.
#[derive(Clone, Copy, Debug)]
pub enum Metric {
    MillirequestsPerSecond = 1,
    MillierrorsPerSecond = 2,
    Microcores = 3,
    MemoryKib = 4,
    Frontends = 5,
    DiskPermille = 6,
    MillihitsPerSecond = 7,
}

/// It has sums and histograms instead of means and percentiles, so that periods can be merged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct Record {
    /// By the number of a [`Metric`], so that a node keeps the metrics of a newer leader.
    #[wire(1)]
    gauges: BTreeMap<u32, Gauge>,
    /// The count of requests by bucket; see `fleet.internal.FrontendLoad`.
    #[wire(2)]
    pub(super) latency: BTreeMap<u32, u64>,
    #[wire(3)]
    pub marks: BTreeSet<Mark>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Wire)]
pub struct Gauge {
    #[wire(1)]
    pub samples: u64,
    #[wire(2)]
    pub sum: u64,
    #[wire(3)]
    pub max: u64,
}

/// An event that charts show. The state keeps events for too short a time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Wire)]
pub struct Mark {
    #[wire(1)]
    pub at: Time,
    #[wire(2)]
    pub type_name: String,
    /// Empty if it concerns all.
    #[wire(3)]
    pub service: String,
    #[wire(4)]
    pub text: String,
}

impl Record {
    #[must_use]
    pub fn gauge(&self, metric: Metric) -> Option<Gauge> {
        self.gauges.get(&(metric as u32)).copied()
    }

    /// In microseconds.
    #[must_use]
    pub fn latency(&self, percent: u64) -> Option<u64> {
        latency_percentile(
            |bucket| self.latency.get(&bucket).copied().unwrap_or(0),
            percent,
        )
    }

    /// Adds to the only sample of a tick.
    pub(super) fn add(&mut self, metric: Metric, amount: u64) {
        let gauge = self.gauges.entry(metric as u32).or_default();
        let sum = gauge.sum.saturating_add(amount);
        *gauge = Gauge {
            samples: 1,
            sum,
            max: sum,
        };
    }

    pub(super) fn count_latency(&mut self, bucket: u32, count: u64) {
        let sum = self.latency.entry(bucket).or_default();
        *sum = sum.saturating_add(count);
    }

    /// Adds the record of another period.
    pub fn merge(&mut self, other: &Self) {
        for (metric, added) in &other.gauges {
            let gauge = self.gauges.entry(*metric).or_default();
            gauge.samples = gauge.samples.saturating_add(added.samples);
            gauge.sum = gauge.sum.saturating_add(added.sum);
            gauge.max = gauge.max.max(added.max);
        }
        for (bucket, count) in &other.latency {
            self.count_latency(*bucket, *count);
        }
        self.marks.extend(other.marks.iter().cloned());
    }

    /// Drops the oldest marks, those of scaling before those of deploys.
    pub fn limit_marks(&mut self, limit: usize) {
        for prefix in ["scaling.", ""] {
            let mut excess = self.marks.len().saturating_sub(limit);
            self.marks.retain(|mark| {
                let is_dropped = excess > 0 && mark.type_name.starts_with(prefix);
                excess -= usize::from(is_dropped);
                !is_dropped
            });
        }
    }
}
