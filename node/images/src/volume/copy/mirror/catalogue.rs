//! The records of an index, in a form that finds and replaces a few without reading all.

use std::{collections::BTreeMap, io, path::Path};

use super::super::{
    listing::{Record, is_below, sort_key},
    spool::Spool,
};

/// The position of every record at this distance is in memory.
const STRIDE: usize = if cfg!(test) { 3 } else { 64 };

type Key = Vec<u8>;

pub(super) struct Catalogue {
    /// In the order of a listing.
    stored: Spool<Record>,
    positions: Vec<(Key, u64)>,
    count: usize,
    /// What has changed since. `None` is a removal.
    newer: BTreeMap<Key, Option<Record>>,
}

impl Catalogue {
    pub(super) fn new(
        records: impl Iterator<Item = io::Result<Record>>,
        scratch: &Path,
    ) -> io::Result<Self> {
        let (mut stored, mut positions, mut count) = (Spool::new(scratch)?, Vec::new(), 0);
        for record in records {
            let record = record?;
            if count % STRIDE == 0 {
                positions.push((sort_key(&record.entry.path).collect(), stored.len()));
            }
            stored.push(&record)?;
            count += 1;
        }
        Ok(Self {
            stored,
            positions,
            count,
            newer: BTreeMap::new(),
        })
    }

    /// Whether so many records are in memory that the catalogue should be written again.
    pub(super) fn is_bloated(&self) -> bool {
        self.newer.len() > (self.count / 16).max(64 * STRIDE)
    }

    /// Returns the record of `path`, and then those below it.
    pub(super) fn starting_at<'a>(
        &'a mut self,
        path: &'a [u8],
    ) -> io::Result<impl Iterator<Item = io::Result<Record>> + 'a> {
        let key = Key::from_iter(sort_key(path));
        let before = self.positions.partition_point(|(it, _)| *it <= key);
        let position = before.checked_sub(1).map_or(0, |it| self.positions[it].1);
        let mut newer = self.newer.range(key.clone()..).peekable();
        let stored = self.stored.read_from(position)?;
        let stored = stored.map(|it| it.map(|it| (Key::from_iter(sort_key(&it.entry.path)), it)));
        let stored = stored.skip_while(move |it| it.as_ref().is_ok_and(|(it, _)| *it < key));
        let mut stored = stored.peekable();
        let merged = std::iter::from_fn(move || {
            let is_newer_next = match (stored.peek(), newer.peek()) {
                (Some(Ok((old, _))), Some((new, _))) => *new <= old,
                (next, _) => next.is_none(),
            };
            if !is_newer_next {
                return stored.next().map(|it| it.map(|(_, record)| Some(record)));
            }
            let (key, record) = newer.next()?;
            stored.next_if(|it| it.as_ref().is_ok_and(|(old, _)| old == key));
            Some(Ok(record.clone()))
        });
        let is_inside = move |it: &Record| it.entry.path == path || is_below(&it.entry.path, path);
        let records = merged.filter_map(Result::transpose);
        Ok(records.take_while(move |it| it.as_ref().map_or(true, is_inside)))
    }

    pub(super) fn set(&mut self, path: &[u8], record: Option<Record>) {
        self.newer.insert(sort_key(path).collect(), record);
    }
}
