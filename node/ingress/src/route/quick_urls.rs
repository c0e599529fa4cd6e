//! Remembers URLs that an app answers quickly. Only for those is a missing response a fault of the app:
//! another URL may be a long poll, or a slow page that a client abandons on purpose.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

const SLOTS: usize = 64;
/// The low bits of a slot, which count the quick responses. A URL is quick when all are set.
const COUNT: u32 = 0b11;

/// Each slot has the hash of a URL. A new one takes the place of an old one.
#[derive(Debug)]
pub(crate) struct QuickUrls([AtomicU32; SLOTS]);

impl QuickUrls {
    pub(super) fn new() -> Self {
        Self([const { AtomicU32::new(0) }; SLOTS])
    }

    pub(crate) fn contains(&self, url: &str) -> bool {
        let (slot, hash) = self.find(url);
        slot.load(Relaxed) == hash
    }

    pub(crate) fn record_quick(&self, url: &str) {
        let (slot, hash) = self.find(url);
        match slot.load(Relaxed) {
            known if known == hash => {}
            known if known | COUNT == hash => slot.store(known + 1, Relaxed),
            _ => slot.store(hash - COUNT + 1, Relaxed),
        }
    }

    pub(crate) fn record_slow(&self, url: &str) {
        let (slot, hash) = self.find(url);
        let _ = slot.fetch_update(Relaxed, Relaxed, |it| (it | COUNT == hash).then_some(0));
    }

    fn find(&self, url: &str) -> (&AtomicU32, u32) {
        let hash = url.bytes().fold(0_u32, |sum, it| {
            sum.wrapping_mul(31).wrapping_add(it.into())
        });
        (
            &self.0[hash as usize % SLOTS],
            hash << COUNT.count_ones() | COUNT,
        )
    }
}
