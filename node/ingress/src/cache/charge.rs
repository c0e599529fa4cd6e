//! Memory that counts against the limit of the cache.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;

use crate::limit::quota::{Quota, Share};

/// The bytes of one store.
#[derive(Debug, Default)]
pub(crate) struct Account(Arc<AtomicU64>);

/// Returned when it is dropped.
#[derive(Debug)]
pub(crate) struct Charge {
    account: Arc<AtomicU64>,
    bytes: u64,
    _share: Share,
}

struct ChargedBytes {
    bytes: Vec<u8>,
    _charge: Charge,
}

impl Account {
    pub(crate) fn bytes(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub(super) fn charge(&self, quota: &Quota, bytes: u64) -> Option<Charge> {
        let mut share = quota.share();
        share.grow_to(bytes).then(|| {
            self.0.fetch_add(bytes, Ordering::Relaxed);
            Charge {
                account: Arc::clone(&self.0),
                bytes,
                _share: share,
            }
        })
    }
}

impl Charge {
    /// The charge ends with the last clone or slice of the result.
    pub(crate) fn attach(self, bytes: Vec<u8>) -> Bytes {
        Bytes::from_owner(ChargedBytes {
            bytes,
            _charge: self,
        })
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.account.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl AsRef<[u8]> for ChargedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
