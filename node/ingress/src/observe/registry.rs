//! The statistics of all releases in use, and the totals of former releases.
//!
//! A release's series are removed with it, so that daily deploys do not grow the metrics page
//! without limit. Its counts are then added to the totals, which never decrease.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::request_stats::{ReleaseLabels, RequestStats, Totals};

#[derive(Debug, Default)]
pub(crate) struct StatsRegistry {
    /// The releases that `sweep` has not removed, whether or not they still get new requests.
    active: BTreeMap<ReleaseLabels, Arc<RequestStats>>,
    retired: Totals,
}

impl StatsRegistry {
    /// Returns the statistics of a release. They are kept while any other reference exists.
    pub(crate) fn get_or_create(&mut self, labels: ReleaseLabels) -> Arc<RequestStats> {
        let stats = RequestStats::new(labels);
        let entry = self.active.entry(stats.labels.clone());
        Arc::clone(entry.or_insert_with(|| Arc::new(stats)))
    }

    /// Removes the releases that are no longer referenced, and adds their counts to `retired`.
    pub(crate) fn sweep(&mut self) {
        let retired = &mut self.retired;
        self.active.retain(|_, stats| {
            // Without another reference, no new request can be counted here.
            match Arc::get_mut(stats).and_then(RequestStats::close) {
                Some(totals) => {
                    retired.add(&totals);
                    false
                }
                None => true,
            }
        });
    }

    /// Returns the totals of each release that has had requests.
    pub(crate) fn releases(&self) -> impl Iterator<Item = (&ReleaseLabels, Totals)> {
        let active = self.active.iter();
        active.filter_map(|(labels, stats)| Some((labels, stats.totals()?)))
    }

    /// Returns the totals of all releases that were removed.
    pub(crate) fn retired(&self) -> &Totals {
        &self.retired
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observe::request_stats::RequestSummary;

    #[test]
    fn an_unreferenced_release_is_retired_and_stays_in_the_totals() {
        let labels = || ReleaseLabels::new("shop", "prod", "R1");
        let summary = RequestSummary {
            status: 200,
            ..RequestSummary::default()
        };
        let total = |registry: &StatsRegistry| {
            let mut totals = registry.retired().clone();
            registry
                .releases()
                .for_each(|(_, release)| totals.add(&release));
            totals.requests().map(|(_, count)| count).sum::<u64>()
        };
        let mut registry = StatsRegistry::default();
        // Stands for the reference that a route table holds. A request holds only one thread's
        // counters (a shard).
        let table = registry.get_or_create(labels());
        assert!(Arc::ptr_eq(&table, &registry.get_or_create(labels())));
        table.shard().0.record(&summary);
        let request = Arc::clone(table.shard());
        registry.sweep();
        assert_eq!(registry.releases().count(), 1, "the table references it");
        drop(table);
        registry.sweep();
        assert_eq!(registry.releases().count(), 1, "a request references it");
        request.0.record(&summary);
        assert_eq!(total(&registry), 2);
        drop(request);
        registry.sweep();
        assert_eq!(registry.releases().count(), 0);
        assert_eq!(total(&registry), 2);
        // A release that is used again starts at zero.
        registry.get_or_create(labels()).shard().0.record(&summary);
        assert_eq!(total(&registry), 3);
    }
}
