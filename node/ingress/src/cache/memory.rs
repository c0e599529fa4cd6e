//! Divides the memory of the cache. When it is full, the app that uses the most gives some up, so each
//! app keeps an equal share if it needs one.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::charge::Charge;
use super::store::Store;
use crate::limit::quota::Quota;

pub(crate) const DEFAULT_MIB: u32 = 256;
const MAX_BODY: u64 = 8 << 20;
/// For the header of an allocation. The allocator also rounds each up, on average by an eighth.
const OVERHEAD: u64 = 128;
/// Choosing a store reads all stores, so each eviction frees this fraction of the limit in advance.
const BATCHES: u64 = 512;

#[derive(Debug)]
pub(crate) struct Memory {
    limit: u64,
    quota: Quota,
}

impl Memory {
    pub(crate) fn new(mib: u32) -> Self {
        let limit = u64::from(mib) << 20;
        Self {
            limit,
            quota: Quota::new(limit),
        }
    }

    pub(crate) fn max_body(&self) -> u64 {
        MAX_BODY.min(self.limit / 16)
    }

    /// Takes memory for `store`, which is one of `all`. Fails if responses in flight hold it.
    pub(crate) fn take(&self, store: &Store, bytes: usize, all: &[Arc<Store>]) -> Option<Charge> {
        let bytes = (bytes + bytes / 8) as u64 + OVERHEAD;
        loop {
            if let Some(charge) = store.account.charge(&self.quota, bytes) {
                return Some(charge);
            }
            if !largest(all)?.evict(bytes + self.limit / BATCHES) {
                return None;
            }
        }
    }
}

/// Returns the largest store of the largest app.
fn largest(all: &[Arc<Store>]) -> Option<&Arc<Store>> {
    let mut apps = BTreeMap::<&str, u64>::new();
    for store in all {
        *apps.entry(store.app()).or_default() += store.account.bytes();
    }
    all.iter()
        .max_by_key(|it| (apps[it.app()], it.account.bytes()))
}
