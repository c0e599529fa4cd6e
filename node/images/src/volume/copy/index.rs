//! What the source knows about the files of the destination, and how a listing differs from that.

use std::{
    cmp::Ordering,
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    path::Path,
};

use super::{
    Progress,
    blocks::BlockHash,
    listing::{Kind, Record, compare},
    protocol::{Receiver, Reply},
    spool::{Scratch, Section, Spool},
};
use crate::error::invalid;

pub(super) struct Index {
    /// In the order of a listing.
    pub(super) records: Spool<Record>,
    pub(super) hashes: Hashes,
}

impl Index {
    /// Reads the inventory of the destination, which begins with `reply`.
    pub(super) fn receive(
        mut reply: Reply,
        input: &mut Receiver<'_>,
        scratch: &Path,
        progress: &Progress,
    ) -> io::Result<Self> {
        let (mut records, mut hashes) = (Spool::new(scratch)?, Hashes::new(scratch)?);
        loop {
            match reply {
                Reply::Block(block) => hashes.push(block)?,
                Reply::Entry {
                    entry,
                    stored_bytes,
                } => {
                    let mut record = Record::remote(entry, stored_bytes);
                    record.hashes = Some(hashes.end_file());
                    records.push(&record)?;
                }
                Reply::EndOfInventory => break,
                _ => return Err(invalid("the inventory of the destination is malformed")),
            }
            progress.step()?;
            reply = input.receive()?;
        }
        hashes.flush()?;
        Ok(Self { records, hashes })
    }
}

/// The hashes of the blocks of all files. A file that changes gets a new range at the end.
pub(super) struct Hashes {
    file: Scratch,
    /// Where the hashes of the current file start.
    start: u64,
}

impl Hashes {
    pub(super) fn new(scratch: &Path) -> io::Result<Self> {
        let file = Scratch::new(scratch)?;
        Ok(Self { file, start: 0 })
    }

    pub(super) fn len(&self) -> u64 {
        self.file.len()
    }

    pub(super) fn push(&mut self, block: BlockHash) -> io::Result<()> {
        let numbers = [block.offset, block.low, block.high].map(u64::to_le_bytes);
        self.file.write_all(numbers.as_flattened())
    }

    /// Returns the range of the hashes that were pushed since the last call.
    pub(super) fn end_file(&mut self) -> (u64, u64) {
        let end = self.file.len();
        (std::mem::replace(&mut self.start, end), end)
    }

    /// Makes the hashes readable.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }

    pub(super) fn read(&self, range: Option<(u64, u64)>) -> FileHashes {
        let (start, end) = range.unwrap_or_default();
        FileHashes {
            input: self.file.read(start..end),
            next: None,
        }
    }
}

/// The hashes of one file, in the order of their offsets.
pub(super) struct FileHashes {
    input: BufReader<Section>,
    next: Option<BlockHash>,
}

impl FileHashes {
    /// Takes the next hash if its block starts before `end`.
    pub(super) fn next_before(&mut self, end: u64) -> io::Result<Option<BlockHash>> {
        if self.next.is_none() && !self.input.fill_buf()?.is_empty() {
            let mut numbers = [[0; 8]; 3];
            self.input.read_exact(numbers.as_flattened_mut())?;
            let [offset, low, high] = numbers.map(u64::from_le_bytes);
            self.next = Some(BlockHash { offset, low, high });
        }
        Ok(self.next.take_if(|block| block.offset < end))
    }
}

/// The records of one path in the index and in a new listing.
pub(super) type Pair = (Option<Record>, Option<Record>);

/// Visits each path that is in `old` or in `new`, in order.
pub(super) fn join(
    old: &mut Spool<Record>,
    new: &mut Spool<Record>,
    mut visit: impl FnMut(Pair) -> io::Result<()>,
) -> io::Result<()> {
    let (mut olds, mut news) = (old.read()?, new.read()?);
    let (mut old, mut new) = (None, None);
    loop {
        old = old.map(Ok).or_else(|| olds.next()).transpose()?;
        new = new.map(Ok).or_else(|| news.next()).transpose()?;
        let order = match (&old, &new) {
            (Some::<Record>(old), Some::<Record>(new)) => compare(&old.entry.path, &new.entry.path),
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (None, None) => return Ok(()),
        };
        visit((
            old.take_if(|_| order.is_le()),
            new.take_if(|_| order.is_ge()),
        ))?;
    }
}

/// Whether the destination's entry is up to date.
pub(super) fn is_unchanged(old: &Record, new: &Record) -> bool {
    // A file is updated in place, which updates its hard links too.
    let has_same_version = old.entry.kind == Kind::HardLink || old.changed == new.changed;
    old.inode == new.inode && has_same_version && old.entry == new.entry
}
