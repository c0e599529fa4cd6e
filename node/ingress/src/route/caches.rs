//! The cache stores of one revision of an environment's routes. A store passes from revision to
//! revision while its release is loaded and its service is cached.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use fleet_proto::internal::{EnvironmentRoutes, ServiceCount};

use super::upstream::UpstreamId;
use crate::cache::store::Store;
use crate::observe::RequestStats;

#[derive(Debug, Default)]
pub(crate) struct Caches {
    pub(crate) by_pool: BTreeMap<usize, Arc<Store>>,
    pub(super) by_upstream: HashMap<UpstreamId, Arc<Store>>,
    purge_count: u64,
}

impl Caches {
    /// `stats` returns the counters of a release.
    pub(super) fn new(
        routes: &EnvironmentRoutes,
        previous: Option<(&EnvironmentRoutes, &Self)>,
        mut stats: impl FnMut(&str) -> Arc<RequestStats>,
    ) -> Self {
        let mut caches = Self {
            purge_count: routes.purge_count,
            ..Self::default()
        };
        for (index, pool) in routes.pools.iter().enumerate().filter(|(_, it)| it.cache) {
            let kept = previous.and_then(|(routes, caches)| {
                let index = routes
                    .pools
                    .iter()
                    .position(|it| it.release == pool.release && it.service == pool.service)?;
                caches.by_pool.get(&index).cloned()
            });
            let store = kept.unwrap_or_else(|| Store::new(stats(&pool.release)));
            caches.by_upstream.extend(
                pool.backends
                    .iter()
                    .map(|it| (it.frontend_id, Arc::clone(&store))),
            );
            caches.by_pool.insert(index, store);
        }
        caches
    }

    /// Applies the purges of the next revision, and empties the stores that it lacks.
    pub(super) fn hand_over(&self, next: Option<(&EnvironmentRoutes, &Self)>) {
        for store in self.by_pool.values() {
            let next = next.filter(|(_, it)| it.by_pool.values().any(|it| Arc::ptr_eq(it, store)));
            let purges = next.and_then(|(routes, _)| {
                let new =
                    usize::try_from(routes.purge_count.checked_sub(self.purge_count)?).ok()?;
                routes.purges.get(routes.purges.len().checked_sub(new)?..)
            });
            match purges {
                Some(purges) => store.purge(purges),
                None => store.clear(),
            }
        }
    }

    /// Returns the hits since the last call.
    pub(super) fn take_hits(
        &self,
        routes: &EnvironmentRoutes,
    ) -> impl Iterator<Item = ServiceCount> {
        self.by_pool.iter().filter_map(|(pool, store)| {
            let count = store.hits.swap(0, Ordering::Relaxed);
            (count > 0).then(|| ServiceCount {
                app: routes.app.clone(),
                environment: routes.environment.clone(),
                service: routes.pools[*pool].service.clone(),
                count,
            })
        })
    }
}
