//! Collects the metrics of the route table, its upstreams and its releases.

use std::collections::{BTreeMap, BTreeSet};

use super::Router;
use crate::observe::{ReleaseMetrics, RouteMetrics};
use crate::route::upstream::Connections;

impl<C: Connections> Router<C> {
    /// Reads the metrics. This does not reset the per-upstream counters that the ingress reports to
    /// the leader.
    pub(crate) fn metrics(&self, now_ms: u64) -> RouteMetrics {
        let mut state = self.state();
        // Moves the counts of releases that are no longer in use to `retired`.
        state.registry.sweep();
        let (mut in_flight, mut ejected) = (BTreeMap::new(), 0);
        // Includes upstreams that have left the table, which may still have requests in flight.
        for upstream in state.all_upstreams() {
            *in_flight.entry(&upstream.stats.labels).or_insert(0) += upstream.in_flight();
            ejected += u64::from(upstream.is_ejected(now_ms));
        }
        let releases = state
            .registry
            .releases()
            .map(|(labels, totals)| ReleaseMetrics {
                labels: labels.clone(),
                totals,
                in_flight: in_flight.get(labels).copied().unwrap_or_default(),
            });
        let frontends: BTreeSet<_> = state.upstreams.keys().map(|(id, _)| id).collect();
        RouteMetrics {
            route_version: state.version,
            table_age: state.applied_at.map(|applied| applied.elapsed()),
            upstreams: frontends.len() as u64,
            ejected,
            queued: state
                .all_upstreams()
                .map(|it| it.gate.waiting() as u64)
                .sum(),
            cache_bytes: self
                .current
                .load()
                .caches
                .iter()
                .map(|it| it.account.bytes())
                .sum(),
            in_flight: in_flight.values().sum(),
            // Each subscriber is a request that waits for a table.
            waiting_for_table: self.changed.receiver_count() as u64,
            releases: releases.collect(),
            retired: state.registry.retired().clone(),
        }
    }
}
