//! Splits a counter into shards on separate cache lines, so that threads rarely contend for it.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

/// More shards would cost memory with little gain, because threads already contend rarely.
const MAX_SHARDS: usize = 8;

/// A value on its own cache lines. The alignment is 128 because x86 prefetches lines in pairs.
#[derive(Debug, Default)]
#[repr(align(128))]
pub(crate) struct Padded<T>(pub(crate) T);

/// One value per shard.
#[derive(Debug)]
pub(crate) struct Sharded<T>(Box<[Padded<T>]>);

impl<T: Default> Sharded<T> {
    pub(crate) fn new() -> Self {
        Self((0..count()).map(|_| Padded(T::default())).collect())
    }

    /// Returns the value of the calling thread's shard.
    pub(crate) fn local(&self) -> &T {
        &self.0[current_shard()].0
    }

    pub(crate) fn at(&self, shard: usize) -> &T {
        &self.0[shard].0
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.0.iter_mut().map(|cell| &mut cell.0)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.0.iter().map(|cell| &cell.0)
    }
}

/// Returns the number of shards, which is the same for all values.
fn count() -> usize {
    static COUNT: OnceLock<usize> = OnceLock::new();
    *COUNT.get_or_init(|| {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        cores.min(MAX_SHARDS)
    })
}

/// Returns the calling thread's shard. Shards are assigned round-robin.
pub(crate) fn current_shard() -> usize {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    thread_local! {
        static SHARD: usize = NEXT.fetch_add(1, Ordering::Relaxed) % count();
    }
    SHARD.with(|shard| *shard)
}
