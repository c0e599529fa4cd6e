//! The tallies of all releases that anybody knows, and the sum of those that nobody knows any more.
//!
//! Series of a release end with it, so that deploying every day does not make a page that grows for
//! ever. The sums over everything go on: what a release had is added to them when it leaves.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::request_stats::{ReleaseLabels, RequestStats, Totals};

#[derive(Debug, Default)]
pub(crate) struct StatsRegistry {
    active: BTreeMap<ReleaseLabels, Arc<RequestStats>>,
    retired: Totals,
}

impl StatsRegistry {
    /// The tally of a release, kept for as long as somebody else has it.
    pub(crate) fn get_or_create(&mut self, labels: ReleaseLabels) -> Arc<RequestStats> {
        let stats = RequestStats::new(labels);
        let entry = self.active.entry(stats.labels.clone());
        Arc::clone(entry.or_insert_with(|| Arc::new(stats)))
    }

    /// Closes what nobody knows any more.
    pub(crate) fn sweep(&mut self) {
        let retired = &mut self.retired;
        self.active.retain(|_, stats| {
            // To be the only one who knows it means that no account can be opened.
            match Arc::get_mut(stats).and_then(RequestStats::close) {
                Some(totals) => {
                    retired.add(&totals);
                    false
                }
                None => true,
            }
        });
    }

    /// What each release comes to that was asked for anything.
    pub(crate) fn releases(&self) -> impl Iterator<Item = (&ReleaseLabels, Totals)> {
        let active = self.active.iter();
        active.filter_map(|(labels, stats)| Some((labels, stats.totals()?)))
    }

    /// What those come to that have left.
    pub(crate) fn retired(&self) -> &Totals {
        &self.retired
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observe::request_stats::RequestSummary;

    #[test]
    fn a_release_leaves_when_nobody_knows_it_and_its_sum_stays() {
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
        let table = registry.get_or_create(labels());
        assert!(Arc::ptr_eq(&table, &registry.get_or_create(labels())));
        table.shard().0.record(&summary);
        let request = Arc::clone(table.shard());
        registry.sweep();
        assert_eq!(registry.releases().count(), 1, "the table knows it");
        drop(table);
        registry.sweep();
        assert_eq!(registry.releases().count(), 1, "a request knows it");
        request.0.record(&summary);
        assert_eq!(total(&registry), 2);
        drop(request);
        registry.sweep();
        assert_eq!(registry.releases().count(), 0);
        assert_eq!(total(&registry), 2);
        // It comes back, and begins anew.
        registry.get_or_create(labels()).shard().0.record(&summary);
        assert_eq!(total(&registry), 3);
    }
}
