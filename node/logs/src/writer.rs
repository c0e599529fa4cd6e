//! Appends records to the store, which has one log per environment. Nothing is buffered, so a
//! killed writer loses at most the record that it was writing. A store has one writer at a time.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

use crate::drops::Drops;
use crate::segment::{self, SEGMENT_BYTES, Segment};
use crate::store::{if_exists, sync_parent};
use crate::{LogName, Record, Store};

/// A segment (one file of a log) covers at most 1/`MIN_SEGMENTS` of the age and size limits,
/// because retention deletes only whole segments.
const MIN_SEGMENTS: u64 = 8;

/// How much space is free on the store's file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Space {
    Enough,
    /// New segments replace old ones.
    Low,
    /// Lines are dropped.
    Full,
}

pub struct Writer {
    store: Store,
    open: BTreeMap<LogName, OpenSegment>,
    /// Logs whose last write failed. They drop lines until [`Writer::sync`] can write a notice with
    /// the number of dropped lines.
    failed: BTreeMap<LogName, Drops>,
    /// A buffer that is reused for sealing (compressing a finished segment), which avoids page
    /// faults.
    records: Vec<u8>,
}

struct OpenSegment {
    path: PathBuf,
    size: u64,
    /// The number of bytes that are durable.
    synced: u64,
    max_size: u64,
    seal_at_us: u64,
}

impl Writer {
    #[must_use]
    pub fn new(store: Store) -> Self {
        Self {
            store,
            open: BTreeMap::new(),
            failed: BTreeMap::new(),
            records: Vec::new(),
        }
    }

    /// Appends one encoded record, or counts its lines as dropped.
    pub fn append(&mut self, bytes: &[u8], space: Space) {
        let Some(record) = Record::decode(bytes) else {
            return;
        };
        let Some(name) = record.log_name() else {
            return;
        };
        if !self.failed.contains_key(&name) {
            let Err(error) = self.write(&name, bytes, record.time_us, space) else {
                return;
            };
            tracing::warn!(log = name.as_str(), %error, "dropping lines");
        }
        let drops = self.failed.entry(name).or_default();
        drops.add(&record, "the disk of the node was full or not writable");
    }

    /// Retries failed logs and makes all records durable. Returns false if a log still fails.
    pub fn sync(&mut self, now_us: u64, space: Space) -> bool {
        let mut failed = std::mem::take(&mut self.failed);
        failed.retain(|name, drops| {
            drops.report(now_us, |notice| {
                self.write(name, &notice, now_us, space).is_ok()
            });
            !drops.is_empty()
        });
        self.failed = failed;
        self.open.retain(|name, open| {
            let synced = if_exists(open.sync());
            if let Err(error) = &synced {
                tracing::warn!(log = name.as_str(), %error, "cannot sync the log");
            }
            synced.is_ok() && now_us < open.seal_at_us
        });
        self.failed.is_empty()
    }

    fn write(&mut self, name: &LogName, bytes: &[u8], now_us: u64, space: Space) -> io::Result<()> {
        if space == Space::Full {
            return Err(io::ErrorKind::StorageFull.into());
        }
        if let Some(open) = self.open.get_mut(name)
            && open.size + bytes.len() as u64 <= open.max_size
            && now_us < open.seal_at_us
            && if_exists(open.append(bytes))?.is_some()
        {
            return Ok(());
        }
        self.open.remove(name);
        let open = self.rotate(name, now_us, space)?;
        self.open.entry(name.clone()).or_insert(open).append(bytes)
    }

    /// Seals the open segment and creates the next. A segment of an earlier writer is never
    /// continued: after a power loss, the saved positions of readers can point beyond its end.
    fn rotate(&mut self, name: &LogName, now_us: u64, space: Space) -> io::Result<OpenSegment> {
        let dir = self.store.create(name)?;
        let segments = segment::list(&dir)?;
        let mut sealed_bytes = 0;
        for open in segments.iter().filter(|segment| segment.sealed.is_none()) {
            self.records.clear();
            if let Some(file) = if_exists(File::open(open.path(&dir)))? {
                file.take(SEGMENT_BYTES).read_to_end(&mut self.records)?;
            }
            sealed_bytes += segment::write_sealed(&dir, open.number, &self.records)?;
            open.remove(&dir)?;
        }
        let mut limits = self.store.retention()?.remove(name).unwrap_or_default();
        let max_size = SEGMENT_BYTES.min(limits.size_bytes / MIN_SEGMENTS);
        // Leave space for the new segment within the size limit.
        limits.size_bytes -= max_size;
        self.store.prune(name, limits, now_us)?;
        if space == Space::Low {
            self.store.evict(sealed_bytes)?;
        }
        // Segment numbers are timestamps, so they increase even after all segments were deleted.
        let number = now_us.max(segments.last().map_or(0, |last| last.number + 1));
        let path = Segment::unsealed(number).path(&dir);
        File::create_new(&path)?;
        Ok(OpenSegment {
            path,
            size: 0,
            synced: 0,
            max_size,
            seal_at_us: now_us.saturating_add(limits.keep_us() / MIN_SEGMENTS),
        })
    }
}

impl OpenSegment {
    /// Opens the file each time to notice its deletion, and overwrites what a failed write left.
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let file = File::options().write(true).open(&self.path)?;
        file.write_all_at(bytes, self.size)?;
        self.size += bytes.len() as u64;
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        if self.synced < self.size {
            File::open(&self.path)?.sync_data()?;
            if self.synced == 0 {
                sync_parent(&self.path)?;
            }
            self.synced = self.size;
        }
        Ok(())
    }
}
