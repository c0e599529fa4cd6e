//! Compresses a stored body once for all its hits.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::Semaphore;

use super::encoder::{BYTES_PER_TURN, Coding, Encoder, Step};
use crate::cache::{entry::Entry, store::Store};
use crate::proxy::Proxy;

/// Large bodies get another thread, one at a time. If it is busy, a later hit tries again.
static BACKGROUND: Semaphore = Semaphore::const_new(1);

/// The extension of a response that comes from the cache.
#[derive(Clone)]
pub(in crate::proxy) struct Hit {
    pub(in crate::proxy) entry: Arc<Entry>,
    pub(in crate::proxy) store: Arc<Store>,
}

impl Hit {
    /// Returns `None` until a large body is ready.
    pub(super) fn compressed(self, proxy: &Arc<Proxy>, coding: Coding) -> Option<Bytes> {
        if let Some(stored) = self.entry.compressed[coding as usize].get() {
            return Some(stored.clone());
        }
        if self.entry.body.len() <= BYTES_PER_TURN {
            return self.compress(proxy, coding);
        }
        let (permit, proxy) = (BACKGROUND.try_acquire().ok()?, Arc::clone(proxy));
        tokio::task::spawn_blocking(move || {
            self.compress(&proxy, coding);
            drop(permit);
        });
        None
    }

    /// Also stores the result, if the cache has memory for it.
    fn compress(&self, proxy: &Proxy, coding: Coding) -> Option<Bytes> {
        let (mut encoder, mut output) = (Encoder::take(coding)?, Vec::new());
        encoder
            .write(&self.entry.body, Step::Finish, &mut output)
            .ok()?;
        if let Some(charge) = proxy.charge(&self.store, output.len()) {
            // Unlike `shrink_to_fit`, a copy frees all spare capacity.
            let _ = self.entry.compressed[coding as usize].set(charge.attach(output.clone()));
        }
        Some(output.into())
    }
}
