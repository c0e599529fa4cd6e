//! Reads the intact part of a node's Raft store: the newest valid snapshot and the log entries that
//! follow it.

use std::io;
use std::ops::ControlFlow;
use std::path::Path;

use fleet_proto::internal::RaftVote;

use crate::codec::{self, DecodeError};
use crate::log_store::{self, LogIo, Mark, MetaKey, Rocks};
use crate::snapshot::{SnapshotDir, SnapshotError, SnapshotFile};
use crate::storage::{snapshot_failed, to_open_error};
use crate::types::{Entry, LogId, SnapshotMeta};
use crate::{OpenError, Options, identity, repair};

/// The intact part of a store, opened read-only.
#[derive(Default)]
pub(crate) struct Prefix {
    pub(crate) snapshot: Option<(SnapshotMeta, SnapshotFile)>,
    /// The last intact entry, or the end of the snapshot.
    pub(crate) last: Option<LogId>,
    /// An intact entry that is known to be committed.
    pub(super) committed: Option<LogId>,
    /// The highest term that the node has been in.
    pub(crate) term: u64,
    /// The first damage found. An unfinished repair counts too: the store was rebuilt after earlier
    /// damage, and the node does not have the lost entries again yet.
    pub(crate) damage: Option<String>,
    /// The highest index and term known to have been on disk, if the intact part ends before them.
    pub(crate) lost_durable_mark: Option<Mark>,
    rocks: Option<Rocks>,
}

impl Prefix {
    /// Reads the database in `dir` and the node's snapshots. Damage is not an error.
    pub(super) fn read(options: &Options, dir: &Path) -> Result<Self, OpenError> {
        let io_failed = |error| to_open_error(options, error);
        let mut prefix = Self::default();
        // The highest index and term that were on disk. They are in a separate file, which is
        // readable even if the database is not.
        let mark = Rocks::mark_in(dir).map_err(io_failed)?;
        let mut rocks = prefix
            .ok_or_record_damage(Rocks::open_to_read(dir))
            .map_err(io_failed)?;
        if rocks.is_none() {
            rocks = prefix
                .ok_or_record_damage(Rocks::open_intact_part(dir))
                .map_err(io_failed)?;
        }
        if let Some(rocks) = &rocks
            && let Some(Some(found)) = prefix
                .ok_or_record_damage(identity::read(rocks))
                .map_err(io_failed)?
        {
            identity::check(Some(found), options)?;
        }
        match SnapshotDir::newest_in(&options.snapshot_dir, &options.cluster_id) {
            Ok(snapshot) => prefix.snapshot = snapshot,
            Err(SnapshotError::Io(error)) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error @ (SnapshotError::Frame(_) | SnapshotError::Damaged(_))) => {
                prefix.record_damage(&error)
            }
            Err(error) => return Err(snapshot_failed(options, None, error)),
        }
        prefix.last = prefix.snapshot_end();
        if let Some(rocks) = &rocks {
            prefix.read_log(rocks).map_err(io_failed)?;
        }
        if prefix.last_index() < mark.index || prefix.term < mark.term {
            let (term, index) = (mark.term, mark.index);
            prefix.record_damage(&format!(
                "the log was durable up to entry {index} in term {term}"
            ));
            let index = index.max(prefix.lost_durable_mark.map_or(0, |lost| lost.index));
            prefix.lost_durable_mark = Some(Mark { term, index });
        }
        prefix.term = prefix.term.max(mark.term);
        prefix.rocks = rocks;
        Ok(prefix)
    }

    fn read_log(&mut self, rocks: &Rocks) -> io::Result<()> {
        if let Some(Some(vote)) = self.ok_or_record_damage(rocks.meta(MetaKey::Vote))? {
            self.term = codec::from_value::<RaftVote>(vote)?.term;
        }
        let committed = self
            .ok_or_record_damage(log_store::log_id(rocks, MetaKey::Committed))?
            .flatten();
        let scanned = scan(rocks, self.last, u64::MAX, |entry| {
            self.last = Some(entry.log_id);
            if self.last == committed {
                self.committed = committed;
            }
            Ok(())
        });
        self.ok_or_record_damage(scanned)?;
        if let Some(Some(repair)) = self.ok_or_record_damage(repair::read_last(rocks))?
            && !repair::is_complete(&repair, self.last)
        {
            self.record_damage(&repair.reason);
            self.lost_durable_mark = repair.lost;
        }
        Ok(())
    }

    pub(super) fn snapshot_end(&self) -> Option<LogId> {
        self.snapshot.as_ref()?.0.last_log_id
    }

    pub(super) fn last_index(&self) -> u64 {
        self.last.map_or(0, |id| id.index)
    }

    /// Visits the intact entries after the snapshot.
    pub(crate) fn for_each(&self, visit: impl FnMut(Entry) -> io::Result<()>) -> io::Result<()> {
        match &self.rocks {
            Some(rocks) if self.last != self.snapshot_end() => {
                scan(rocks, self.snapshot_end(), self.last_index(), visit)
            }
            _ => Ok(()),
        }
    }

    /// Records damage and returns other errors. A value that passes its checksum and cannot be
    /// decoded is not damage: another version wrote it, and it must not be discarded.
    fn ok_or_record_damage<T>(&mut self, result: io::Result<T>) -> io::Result<Option<T>> {
        let error = match result {
            Ok(value) => return Ok(Some(value)),
            Err(error) => error,
        };
        let undecodable = matches!(error.get_ref(), Some(inner) if inner.is::<DecodeError>());
        if undecodable || error.kind() != io::ErrorKind::InvalidData {
            return Err(error);
        }
        self.record_damage(&error);
        Ok(None)
    }

    fn record_damage(&mut self, damage: &impl ToString) {
        self.damage.get_or_insert_with(|| damage.to_string());
    }
}

/// Visits the entries after `previous` up to the index `last`. Fails at the first one that does not
/// continue the log.
pub(super) fn scan(
    io: &dyn LogIo,
    mut previous: Option<LogId>,
    last: u64,
    mut visit: impl FnMut(Entry) -> io::Result<()>,
) -> io::Result<()> {
    let next = |id: Option<LogId>| id.map_or(0, |id| id.index + 1);
    io.scan(next(previous)..u64::MAX, &mut |index, value| {
        let entry = codec::entry_from_value(value)?;
        if index != next(previous) || Some(entry.log_id) < previous {
            let what = format!(
                "entry {} is neither in the log nor in a snapshot",
                next(previous)
            );
            return Err(io::Error::new(io::ErrorKind::InvalidData, what));
        }
        previous = Some(entry.log_id);
        visit(entry)?;
        // Stepping past the last entry could read a damaged block.
        Ok(if index == last {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        })
    })
}
