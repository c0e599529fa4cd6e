//! The records of an index, in a form that finds and replaces a few without reading all.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::Path,
};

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
    /// The keys that were set since the last commit, and what `newer` had for them.
    touched: BTreeSet<Key>,
    overwritten: Vec<(Key, Option<Record>)>,
    /// The catalogue of the last commit, if this one has replaced it.
    replaced: Option<Box<Self>>,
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
            touched: BTreeSet::new(),
            overwritten: Vec::new(),
            replaced: None,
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
        let key = Key::from_iter(sort_key(path));
        let old = self.newer.insert(key.clone(), record);
        if self.touched.insert(key.clone()) {
            self.overwritten.extend(old.map(|old| (key, old)));
        }
    }

    pub(super) fn replace(&mut self, new: Self) {
        self.roll_back();
        self.replaced = Some(Box::new(std::mem::replace(self, new)));
    }

    pub(super) fn commit(&mut self) {
        (self.touched, self.overwritten, self.replaced) = Default::default();
    }

    pub(super) fn roll_back(&mut self) {
        if let Some(committed) = self.replaced.take() {
            *self = *committed;
        }
        for key in std::mem::take(&mut self.touched) {
            self.newer.remove(&key);
        }
        self.newer.extend(self.overwritten.drain(..));
    }
}
