//! An in-memory disk for tests, which loses unsynced writes in a crash.

use std::collections::BTreeMap;
use std::io;
use std::ops::{ControlFlow, Range};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use super::io::{EntryVisitor, LogIo, Mark, MetaKey, Op};

/// A disk with a written and a synced state. Clones share the same disk.
#[derive(Debug, Clone, Default)]
pub(crate) struct MemoryDisk {
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    syncs_unblocked: Condvar,
}

#[derive(Debug, Default)]
struct State {
    written: Contents,
    synced: Contents,
    // Writes since the last sync, in order: a crash may keep any prefix of them.
    unsynced: Vec<Vec<Op>>,
    // The highest synced log index and term, which the store records outside the log. Writes of it
    // always survive a crash.
    mark: Mark,
    syncs: u64,
    // The number of syncs that succeed before one fails.
    fail_after: Option<u64>,
    failed: bool,
    syncs_blocked: bool,
}

#[derive(Debug, Clone, Default)]
struct Contents {
    entries: BTreeMap<u64, Bytes>,
    meta: BTreeMap<MetaKey, Bytes>,
}

impl MemoryDisk {
    pub(crate) fn new() -> Self {
        Self::default()
    }

    /// Returns a copy of the disk as after a power failure that only the first `surviving` unsynced
    /// writes survived. The original is unchanged, so an open store can continue to use it.
    pub(crate) fn crash(&self, surviving: usize) -> MemoryDisk {
        let state = self.lock();
        let mut contents = state.synced.clone();
        for ops in state.unsynced.iter().take(surviving) {
            contents.apply(ops);
        }
        let after_crash = State {
            written: contents.clone(),
            synced: contents,
            mark: state.mark,
            ..State::default()
        };
        MemoryDisk {
            shared: Arc::new(Shared {
                state: Mutex::new(after_crash),
                ..Shared::default()
            }),
        }
    }

    /// Blocks or unblocks syncs, to simulate a busy disk.
    pub(crate) fn set_syncs_blocked(&self, syncs_blocked: bool) {
        self.lock().syncs_blocked = syncs_blocked;
        self.shared.syncs_unblocked.notify_all();
    }

    /// Lets the next `successes` syncs succeed and fails the following one. Like a real kernel, the
    /// disk then reports success again but loses all further writes.
    pub(crate) fn fail_sync_after(&self, successes: u64) {
        self.lock().fail_after = Some(successes);
    }

    /// Overwrites a metadata value durably, to simulate bit rot.
    pub(crate) fn corrupt_meta(&self, key: MetaKey, value: Bytes) {
        let mut state = self.lock();
        state.written.meta.insert(key, value.clone());
        state.synced.meta.insert(key, value);
    }

    /// Returns the number of successful syncs.
    pub(crate) fn syncs(&self) -> u64 {
        self.lock().syncs
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.shared
            .state
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

impl LogIo for MemoryDisk {
    fn write(&self, ops: Vec<Op>) -> io::Result<()> {
        let mut state = self.lock();
        state.written.apply(&ops);
        state.unsynced.push(ops);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        let state = self
            .shared
            .syncs_unblocked
            .wait_while(self.lock(), |state| state.syncs_blocked);
        let mut state = state.unwrap_or_else(PoisonError::into_inner);
        if let Some(remaining) = state.fail_after {
            if remaining == 0 {
                state.fail_after = None;
                state.failed = true;
                // The kernel marks the pages clean: these writes will never reach the disk.
                state.unsynced.clear();
                return Err(io::Error::other("injected: sync failed"));
            }
            state.fail_after = Some(remaining - 1);
        }
        state.syncs += 1;
        if !state.failed {
            state.synced = state.written.clone();
        }
        state.unsynced.clear();
        Ok(())
    }

    fn scan(&self, range: Range<u64>, visit: &mut EntryVisitor<'_>) -> io::Result<()> {
        if range.is_empty() {
            return Ok(());
        }
        let entries: Vec<(u64, Bytes)> = self
            .lock()
            .written
            .entries
            .range(range)
            .map(|(index, value)| (*index, value.clone()))
            .collect();
        for (index, value) in entries {
            if let ControlFlow::Break(()) = visit(index, value)? {
                break;
            }
        }
        Ok(())
    }

    fn last(&self) -> io::Result<Option<(u64, Bytes)>> {
        let state = self.lock();
        Ok(state
            .written
            .entries
            .last_key_value()
            .map(|(index, value)| (*index, value.clone())))
    }

    fn meta(&self, key: MetaKey) -> io::Result<Option<Bytes>> {
        Ok(self.lock().written.meta.get(&key).cloned())
    }

    fn read_mark(&self) -> io::Result<Mark> {
        Ok(self.lock().mark)
    }

    fn write_mark(&self, mark: Mark) -> io::Result<()> {
        self.lock().mark = mark;
        Ok(())
    }
}

impl Contents {
    fn apply(&mut self, ops: &[Op]) {
        for op in ops {
            match op {
                Op::PutEntry(index, value) => {
                    self.entries.insert(*index, value.clone());
                }
                Op::TruncateEntries(range) | Op::PurgeEntries(range) => {
                    self.entries.retain(|index, _| !range.contains(index));
                }
                Op::PutMeta(key, value) => {
                    self.meta.insert(*key, value.clone());
                }
            }
        }
    }
}
