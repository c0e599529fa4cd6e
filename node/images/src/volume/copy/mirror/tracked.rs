//! One source of a mirror: what the destination has of it, and what has changed since.

use std::{
    collections::BTreeSet,
    fs::File,
    io,
    path::PathBuf,
    time::{Duration, Instant},
};

use super::{
    super::{
        CopyError, Progress, Target,
        index::{Hashes, Index},
        listing::{self, Listing, Record, as_path, compare, is_below, split},
        protocol::{Change, Sink},
        source::{Changes, settled},
        spool::Spool,
    },
    catalogue::Catalogue,
    open_files::OpenFiles,
    watcher::{MAX_PATHS, Paths, Watcher},
};
use crate::tree::{self, Node};

/// inotify misses a write through a name that a file has only for a moment.
const LIST_INTERVAL: Duration = Duration::from_hours(1);

/// The hashes that are no longer needed may take this much more than the others.
const SPARE_HASH_BYTES: u64 = if cfg!(test) { 256 } else { 16 << 20 };

pub(super) struct Tracked {
    pub(super) root: PathBuf,
    scratch: PathBuf,
    catalogue: Catalogue,
    hashes: Hashes,
    needed_hash_bytes: u64,
    /// `None` if the limits of the kernel allow none. Each part then lists the whole tree.
    watcher: Option<Watcher>,
    /// A process can write to a mapping, and remove it before the next part.
    mapped: BTreeSet<Vec<u8>>,
    listed_at: Instant,
}

/// What the parts of all volumes have in common.
#[derive(Clone, Copy)]
pub(super) struct Part<'a> {
    pub(super) seed: u64,
    pub(super) is_frozen: bool,
    pub(super) open_files: &'a OpenFiles,
    pub(super) progress: &'a Progress,
}

impl Tracked {
    pub(super) fn new(source: Target<'_>, mut index: Index) -> io::Result<Self> {
        Ok(Self {
            root: source.root.to_owned(),
            scratch: source.state.to_owned(),
            catalogue: Catalogue::new(index.records.read()?, source.state)?,
            needed_hash_bytes: index.hashes.len(),
            hashes: index.hashes,
            watcher: Watcher::new().ok(),
            mapped: BTreeSet::new(),
            listed_at: Instant::now(),
        })
    }

    /// Frees the memory and the disk space of outdated records.
    pub(super) fn compact(&mut self) -> io::Result<()> {
        let limit = 2 * self.needed_hash_bytes + SPARE_HASH_BYTES;
        if !self.catalogue.is_bloated() && self.hashes.len() <= limit {
            return Ok(());
        }
        let mut hashes = Hashes::new(&self.scratch)?;
        let records = self.catalogue.starting_at(&[])?.map(|record| {
            let mut record = record?;
            let mut old = self.hashes.read(record.hashes);
            while let Some(block) = old.next_before(u64::MAX)? {
                hashes.push(block)?;
            }
            record.hashes = Some(hashes.end_file());
            Ok(record)
        });
        self.catalogue = Catalogue::new(records, &self.scratch)?;
        hashes.flush()?;
        (self.needed_hash_bytes, self.hashes) = (hashes.len(), hashes);
        Ok(())
    }

    /// Sends the changes since the last part, and returns whether there were any.
    pub(super) fn send(
        &mut self,
        volume: u32,
        part: Part<'_>,
        output: &mut dyn Sink,
    ) -> io::Result<bool> {
        let (settled, root) = (settled(), File::open(&self.root)?);
        let events = self.watcher.as_ref().and_then(Watcher::take);
        let has_events = (events.as_ref()).map_or(self.watcher.is_some(), |it| !it.is_empty());
        let [open, mapped] = part.open_files.below(&self.root);
        // These are read whatever their change time is.
        let mut suspects = std::mem::replace(&mut self.mapped, mapped.clone());
        suspects.extend(
            mapped
                .into_iter()
                .chain(events.iter().flat_map(Paths::keys).cloned()),
        );

        let is_due = !part.is_frozen && self.listed_at.elapsed() > LIST_INTERVAL;
        let mut some = None;
        if let Some(mut paths) = events.filter(|_| !is_due) {
            for path in open.iter().chain(&suspects) {
                paths.entry(path.clone()).or_default();
            }
            if paths.is_empty() {
                return Ok(false);
            }
            some = self.list_some(&root, paths, part.progress)?;
        }
        let is_whole = some.is_none();
        let (known, mut listing) = match some {
            Some(some) => some,
            None => (Vec::new(), self.list_all(part.progress)?),
        };
        let mut old = Spool::new(&self.scratch)?;
        let all = self.catalogue.starting_at(&[])?.take_while(|_| is_whole);
        for record in known.iter().cloned().map(Ok).chain(all) {
            let mut record = record?;
            record.changed = (record.changed).filter(|_| !suspects.contains(&record.entry.path));
            old.push(&record)?;
        }

        output.send(&Change::Part { volume, is_whole })?;
        let mut changes = Changes::new(
            root,
            output,
            part.progress,
            &mut self.hashes,
            part.seed,
            settled,
        );
        // A journal can be applied twice, but a file can be set aside only once.
        changes.max_renames = 0;
        let mut records = changes.send(old, &mut listing, &self.scratch)?;
        if part.is_frozen && changes.has_missed_a_file {
            return Err(CopyError::SourceChanged.into());
        }
        let has_changed = has_events || changes.has_differences;
        if is_whole {
            self.catalogue = Catalogue::new(records.read()?, &self.scratch)?;
            return Ok(has_changed);
        }
        for record in known {
            self.catalogue.set(&record.entry.path, None);
        }
        for record in records.read()? {
            let record = record?;
            self.catalogue.set(&record.entry.path.clone(), Some(record));
        }
        Ok(has_changed)
    }

    fn list_all(&mut self, progress: &Progress) -> io::Result<Listing> {
        self.listed_at = Instant::now();
        listing::collect(&self.scratch, progress, |visit| {
            tree::walk(&self.root, |node| {
                watch(&mut self.watcher, node);
                visit(node)
            })
        })
    }

    /// Returns the known records and a listing of `paths` and their directories, or `None` if the
    /// whole tree must be listed. An event names only one of the hard links of a file.
    fn list_some(
        &mut self,
        root: &File,
        mut paths: Paths,
        progress: &Progress,
    ) -> io::Result<Option<(Vec<Record>, Listing)>> {
        for mut path in Vec::from_iter(paths.keys().cloned()) {
            while !path.is_empty() {
                path.truncate(split(&path).0.len());
                paths.entry(path.clone()).or_default();
            }
        }
        let mut paths = Vec::from_iter(paths);
        paths.sort_by(|a, b| compare(&a.0, &b.0));
        let (mut known, mut done) = (Vec::new(), None::<Vec<u8>>);
        let mut listing = listing::collect(&self.scratch, progress, |visit| {
            for (path, is_replaced) in paths {
                if done.as_ref().is_some_and(|it| is_below(&path, it))
                    || known.len() > 2 * MAX_PATHS
                {
                    continue;
                }
                let mut is_directory = false;
                tree::walk_at(root, as_path(&path), is_replaced, |node| {
                    is_directory |= node.metadata.is_dir();
                    watch(&mut self.watcher, node);
                    visit(node)
                })?;
                let is_deep = is_replaced || !is_directory;
                let is_covered = |it: &Record| is_deep || it.entry.path == path;
                for record in self.catalogue.starting_at(&path)?.take(2 * MAX_PATHS + 1) {
                    let Some(record) = Some(record?).filter(is_covered) else {
                        break;
                    };
                    known.push(record);
                }
                done = is_deep.then_some(path);
            }
            Ok(())
        })?;
        let mut has_links = known.iter().any(|it| it.has_links);
        for record in listing.records.read()? {
            has_links |= record?.has_links;
        }
        let is_small = known.len().max(listing.count as usize) <= 2 * MAX_PATHS;
        Ok((is_small && !has_links).then_some((known, listing)))
    }
}

fn watch(watcher: &mut Option<Watcher>, node: &Node<'_>) {
    watcher.take_if(|it| node.metadata.is_dir() && it.watch(node).is_err());
}
