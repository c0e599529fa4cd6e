//! The storage interface below the log store.
//!
//! [`super::LogStore`] runs unchanged on RocksDB ([`super::Rocks`]) and on an in-memory disk that
//! distinguishes written from synced data (`MemoryDisk`). So tests of crashes and failed
//! syncs exercise the production code.

use std::io;
use std::ops::{ControlFlow, Range};

use bytes::Bytes;

use crate::codec;
use crate::types::{Entry, LogId, Vote};

/// The keys of the metadata that is stored with the log. Their names on disk never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum MetaKey {
    /// The cluster and node that own the store. Written once.
    Identity,
    Vote,
    /// The last index known to be committed; may lag.
    Committed,
    /// The last entry that was purged.
    Purged,
    /// The record of the last time that the store was rebuilt after damage.
    Repair,
}

impl MetaKey {
    /// The key on disk.
    pub(crate) fn name(self) -> &'static str {
        match self {
            MetaKey::Identity => "identity",
            MetaKey::Vote => "vote",
            MetaKey::Committed => "committed",
            MetaKey::Purged => "purged",
            MetaKey::Repair => "repair",
        }
    }
}

/// One change of the disk.
#[derive(Debug, Clone)]
pub(crate) enum Op {
    /// Stores the entry at an index.
    PutEntry(u64, Bytes),
    /// Removes a suffix of the log: few entries, removed one by one.
    TruncateEntries(Range<u64>),
    /// Removes a prefix of the log: many entries, removed as one range.
    PurgeEntries(Range<u64>),
    /// Stores a metadata value.
    PutMeta(MetaKey, Bytes),
}

impl Op {
    pub(crate) fn put_entry(entry: &Entry) -> Self {
        let value = codec::to_value(&codec::entry_to_proto(entry));
        Self::PutEntry(entry.log_id.index, value)
    }

    pub(crate) fn put_vote(vote: &Vote) -> Self {
        Self::PutMeta(MetaKey::Vote, codec::to_value(&codec::vote_to_proto(vote)))
    }

    pub(crate) fn put_log_id(key: MetaKey, id: &LogId) -> Self {
        Self::PutMeta(key, codec::to_value(&codec::log_id_to_proto(id)))
    }
}

/// The highest durable index and term. It is stored apart from the log, so that a node detects a
/// log that lost its tail or a vote that was rolled back. See [`super::mark`].
pub(crate) type Mark = fleet_proto::internal::RaftMark;

/// Receives each entry of a scan. `Break` ends the scan.
pub(crate) type EntryVisitor<'a> = dyn FnMut(u64, Bytes) -> io::Result<ControlFlow<()>> + 'a;

/// The disk of one Raft log.
///
/// Writes are atomic and ordered, and reads see them when `write` returns. They are durable only
/// after a later `sync` returns. A crash keeps a prefix of the writes.
pub(crate) trait LogIo: Send + Sync + 'static {
    /// Applies `ops` atomically.
    ///
    /// # Errors
    /// After an error, none of `ops` is visible and the caller must stop writing.
    fn write(&self, ops: Vec<Op>) -> io::Result<()>;

    /// Makes all earlier writes durable.
    ///
    /// # Errors
    /// After an error it is unknown what is durable, and the caller must never write again. A later
    /// success proves nothing, because the kernel reports a failed writeback once and drops the
    /// pages.
    fn sync(&self) -> io::Result<()>;

    /// Rewrites the files that still have purged entries.
    fn compact(&self) -> io::Result<()> {
        Ok(())
    }

    /// Visits the entries of `range` in order, as they were when the scan started.
    fn scan(&self, range: Range<u64>, visit: &mut EntryVisitor<'_>) -> io::Result<()>;

    /// Returns the last entry.
    fn last(&self) -> io::Result<Option<(u64, Bytes)>>;

    /// Returns a metadata value.
    fn meta(&self, key: MetaKey) -> io::Result<Option<Bytes>>;

    /// Returns the last written mark. The mark is stored redundantly; if no copy is intact, the
    /// result is an empty mark.
    fn read_mark(&self) -> io::Result<Mark>;

    /// Writes the mark durably, separately from the log. After an error, the previous mark is still
    /// readable.
    fn write_mark(&self, mark: Mark) -> io::Result<()>;
}
