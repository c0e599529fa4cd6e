//! The storage of the Raft log outside tests: RocksDB with two column families and one write-ahead
//! log.

use std::io;
use std::ops::{ControlFlow, Range};
use std::path::Path;

use bytes::Bytes;
use rocksdb::{
    ColumnFamily, ColumnFamilyDescriptor, DB, DBRecoveryMode, Direction, IteratorMode, Options,
    ReadOptions, WriteBatch, WriteOptions,
};

use super::io::{EntryVisitor, LogIo, Mark, MetaKey, Op};
use super::mark::MarkFile;

const LOG: &str = "log";
const META: &str = "meta";
const MARK_FILE: &str = "durable-mark";

/// An open database. Only one process can open it for writing at a time.
pub(crate) struct Rocks {
    db: DB,
    mark: MarkFile,
}

impl Rocks {
    /// Whether `dir` contains a database.
    pub(crate) fn exists(dir: &Path) -> bool {
        // This file points to the RocksDB manifest. Without it, nothing can be recovered.
        dir.join("CURRENT").exists()
    }

    /// Opens the database in `dir`, and creates it if `create` is set.
    ///
    /// # Errors
    /// If it is missing and `create` is not set, another process has it open, or it is damaged.
    pub(crate) fn open(dir: &Path, create: bool) -> io::Result<Self> {
        if create {
            std::fs::create_dir_all(dir)?;
        }
        let mark = MarkFile::open(&dir.join(MARK_FILE))?;
        let families = [
            ColumnFamilyDescriptor::new(LOG, family_options(64 << 20)),
            ColumnFamilyDescriptor::new(META, family_options(1 << 20)),
        ];
        let db = DB::open_cf_descriptors(&database_options(create), dir, families)
            .map_err(to_io_error)?;
        let rocks = Self { db, mark };
        // Purging leaves range tombstones in the memtable, which slow down every read. Flush the
        // memtable when it has 64 of them.
        rocks
            .db
            .set_options_cf(
                rocks.family(LOG)?,
                &[("memtable_max_range_deletions", "64")],
            )
            .map_err(to_io_error)?;
        if create {
            // If a power failure lost the directory entry, the store would look like a wiped disk.
            sync_directory(dir)?;
            dir.parent().map_or(Ok(()), sync_directory)?;
        }
        Ok(rocks)
    }

    /// Opens the database in `dir` read-only. Its write-ahead log is replayed in memory.
    pub(crate) fn open_to_read(dir: &Path) -> io::Result<Self> {
        Self::read_only(dir, &database_options(false))
    }

    /// As [`Rocks::open_to_read`], but stops at the first damaged record of the write-ahead log.
    pub(crate) fn open_intact_part(dir: &Path) -> io::Result<Self> {
        let mut options = database_options(false);
        options.set_wal_recovery_mode(DBRecoveryMode::PointInTime);
        Self::read_only(dir, &options)
    }

    /// Reads the durable mark (a log index and term that are known to have been synced, which
    /// reveals a lost end of the log) in `dir`. It is a separate file, and readable even if the
    /// database is not.
    pub(crate) fn mark_in(dir: &Path) -> io::Result<Mark> {
        Ok(MarkFile::open(&dir.join(MARK_FILE))?.read())
    }

    fn read_only(dir: &Path, options: &Options) -> io::Result<Self> {
        let mark = MarkFile::open(&dir.join(MARK_FILE))?;
        let db =
            DB::open_cf_for_read_only(options, dir, [LOG, META], false).map_err(to_io_error)?;
        Ok(Self { db, mark })
    }

    fn family(&self, name: &str) -> io::Result<&ColumnFamily> {
        self.db.cf_handle(name).ok_or_else(|| {
            io::Error::new(io::ErrorKind::NotFound, format!("no column family {name}"))
        })
    }
}

impl LogIo for Rocks {
    fn write(&self, ops: Vec<Op>) -> io::Result<()> {
        let (log, meta) = (self.family(LOG)?, self.family(META)?);
        let mut batch = WriteBatch::default();
        for op in ops {
            match op {
                Op::PutEntry(index, value) => batch.put_cf(log, index.to_be_bytes(), value),
                Op::TruncateEntries(range) => {
                    // Delete the keys one by one: a range tombstone up to the end of the log would
                    // overlap every later read of the tail.
                    for index in range {
                        batch.delete_cf(log, index.to_be_bytes());
                    }
                }
                Op::PurgeEntries(range) => {
                    batch.delete_range_cf(log, range.start.to_be_bytes(), range.end.to_be_bytes());
                }
                Op::PutMeta(key, value) => batch.put_cf(meta, key.name(), value),
            }
        }
        let mut options = WriteOptions::default();
        options.set_sync(false);
        self.db.write_opt(batch, &options).map_err(to_io_error)
    }

    fn sync(&self) -> io::Result<()> {
        self.db.flush_wal(true).map_err(to_io_error)
    }

    fn compact(&self) -> io::Result<()> {
        let log = self.family(LOG)?;
        // A write-ahead log is deleted only after all families in it are flushed.
        let flushed = self.db.flush_cfs_opt(
            &[log, self.family(META)?],
            &rocksdb::FlushOptions::default(),
        );
        flushed.map_err(to_io_error)?;
        let mut options = rocksdb::CompactOptions::default();
        options.set_bottommost_level_compaction(rocksdb::BottommostLevelCompaction::Force);
        self.db
            .compact_range_cf_opt(log, None::<&[u8]>, None::<&[u8]>, &options);
        Ok(())
    }

    fn scan(&self, range: Range<u64>, visit: &mut EntryVisitor<'_>) -> io::Result<()> {
        if range.is_empty() {
            return Ok(());
        }
        let (from, to) = (range.start.to_be_bytes(), range.end.to_be_bytes());
        let mut options = ReadOptions::default();
        options.set_iterate_lower_bound(from);
        options.set_iterate_upper_bound(to);
        let mode = IteratorMode::From(&from, Direction::Forward);
        for item in self.db.iterator_cf_opt(self.family(LOG)?, options, mode) {
            let (key, value) = item.map_err(to_io_error)?;
            if let ControlFlow::Break(()) = visit(index_of(&key)?, Bytes::from(value))? {
                break;
            }
        }
        Ok(())
    }

    fn last(&self) -> io::Result<Option<(u64, Bytes)>> {
        let mut entries = self.db.iterator_cf(self.family(LOG)?, IteratorMode::End);
        match entries.next() {
            None => Ok(None),
            Some(item) => {
                let (key, value) = item.map_err(to_io_error)?;
                Ok(Some((index_of(&key)?, Bytes::from(value))))
            }
        }
    }

    fn meta(&self, key: MetaKey) -> io::Result<Option<Bytes>> {
        let value = self
            .db
            .get_cf(self.family(META)?, key.name())
            .map_err(to_io_error)?;
        Ok(value.map(Bytes::from))
    }

    fn read_mark(&self) -> io::Result<Mark> {
        Ok(self.mark.read())
    }

    fn write_mark(&self, mark: Mark) -> io::Result<()> {
        self.mark.write(mark)
    }
}

fn database_options(create: bool) -> Options {
    let mut options = Options::default();
    options.create_if_missing(create);
    options.create_missing_column_families(create);
    // The default mode silently stops at the first damaged record, which would hide the need for a
    // repair. Only an incomplete last record may be dropped.
    options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
    options.set_track_and_verify_wals_in_manifest(true);
    options.set_paranoid_checks(true);
    // One flush covers both families, so that the rarely written `meta` family does not keep old
    // write-ahead log files from being deleted.
    options.set_atomic_flush(true);
    options.set_max_total_wal_size(256 << 20);
    options.set_wal_ttl_seconds(0);
    options.set_wal_size_limit_mb(0);
    // Every write reaches the page cache: killing the process loses nothing.
    options.set_manual_wal_flush(false);
    // Keep all files open: range tombstones are looked up per file, which is slow if files must be
    // reopened.
    options.set_max_open_files(-1);
    options.set_max_background_jobs(2);
    options.set_stats_dump_period_sec(0);
    options.set_keep_log_file_num(4);
    options.set_max_log_file_size(4 << 20);
    options
}

fn family_options(write_buffer: usize) -> Options {
    let mut options = Options::default();
    // The default depends on how RocksDB was built, and the build in the packages has no codec.
    options.set_compression_type(rocksdb::DBCompressionType::None);
    options.set_write_buffer_size(write_buffer);
    options.set_max_write_buffer_number(3);
    options
}

/// Makes the entries of a directory durable.
fn sync_directory(dir: &Path) -> io::Result<()> {
    std::fs::File::open(dir)?.sync_all()
}

fn index_of(key: &[u8]) -> io::Result<u64> {
    let bytes: [u8; 8] = key.try_into().map_err(|_| {
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!("log key of {} bytes", key.len()),
        )
    })?;
    Ok(u64::from_be_bytes(bytes))
}

fn to_io_error(error: rocksdb::Error) -> io::Error {
    let kind = match error.kind() {
        rocksdb::ErrorKind::Corruption => io::ErrorKind::InvalidData,
        _ => io::ErrorKind::Other,
    };
    io::Error::new(kind, error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_are_not_compressed() -> io::Result<()> {
        let directory = tempfile::tempdir()?;
        let rocks = Rocks::open(directory.path(), true)?;
        rocks.write(vec![Op::PutEntry(1, vec![0; 100_000].into())])?;
        rocks.compact()?;
        let tables = rocks.db.live_files().map_err(to_io_error)?;
        assert!(tables.iter().any(|it| it.size > 100_000));
        Ok(())
    }
}
