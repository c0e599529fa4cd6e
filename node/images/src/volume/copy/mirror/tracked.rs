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
        Progress, Target,
        index::{Hashes, Index},
        listing::{self, Listing, Record, as_path, compare, is_below, split},
        protocol::{Change, Sink},
        source::{Changes, is_tmpfs, settled},
        spool::Spool,
    },
    catalogue::Catalogue,
    open_files::OpenFiles,
    watcher::{MAX_PATHS, Paths, Touch, Watcher},
};
use crate::tree::{self, Node};

/// inotify misses a write through a name that a file has only for a moment.
const LIST_INTERVAL: Duration = Duration::from_hours(1);

/// The hashes that are no longer needed may take this much more than the others.
const SPARE_HASH_BYTES: u64 = if cfg!(test) { 256 } else { 16 << 20 };

/// A file that was read just after a change must be read once more. From this size, the next round
/// does that, so that it does not prolong a pause or the last round.
const SETTLE_FROM_BYTES: u64 = 16 << 20;

pub(super) struct Tracked {
    pub(super) root: PathBuf,
    scratch: PathBuf,
    catalogue: Catalogue,
    hashes: Hashes,
    needed_hash_bytes: u64,
    /// `None` if the limits of the kernel allow none. Each part then lists the whole tree.
    watcher: Option<Watcher>,
    /// The next part reads these whatever their change time is. A process can write to a mapping, and
    /// remove it before then.
    suspects: BTreeSet<Vec<u8>>,
    /// The suspects of the parts since the last commit.
    uncommitted: BTreeSet<Vec<u8>>,
    /// The large files without a usable change time: of this round, and of the one before.
    unsettled: BTreeSet<Vec<u8>>,
    to_settle: BTreeSet<Vec<u8>>,
    /// `None` if the next part must list the whole tree.
    listed_at: Option<Instant>,
}

/// What the parts of all volumes have in common.
#[derive(Clone, Copy)]
pub(super) struct Part<'a> {
    pub(super) seed: u64,
    pub(super) is_frozen: bool,
    pub(super) open_files: &'a OpenFiles,
    pub(super) progress: &'a Progress,
}

/// The result of a part.
#[derive(Clone, Copy, Default)]
pub(super) struct Sent {
    pub(super) has_changed: bool,
    /// A file was removed or replaced while the part ran, so it shows no single instant.
    pub(super) has_missed_a_file: bool,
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
            suspects: BTreeSet::new(),
            uncommitted: BTreeSet::new(),
            unsettled: BTreeSet::new(),
            to_settle: BTreeSet::new(),
            listed_at: None,
        })
    }

    /// Called when the destination has all parts.
    pub(super) fn commit(&mut self) {
        self.catalogue.commit();
        self.uncommitted.clear();
        self.to_settle = std::mem::take(&mut self.unsettled);
    }

    /// Returns to what the destination has, so that the round after a failure need not read all files.
    pub(super) fn roll_back(&mut self) -> io::Result<()> {
        self.catalogue.roll_back();
        self.suspects.append(&mut self.uncommitted);
        // Rounds can fail for days, and a file that is gone needs no reading.
        self.suspects
            .retain(|it| self.root.join(as_path(it)).symlink_metadata().is_ok());
        self.distrust_events();
        self.hashes.end_file();
        self.hashes.flush()
    }

    pub(super) fn distrust_events(&mut self) {
        self.listed_at = None;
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

    /// Sends the changes since the last part.
    pub(super) fn send(
        &mut self,
        volume: u32,
        part: Part<'_>,
        output: &mut dyn Sink,
    ) -> io::Result<Sent> {
        let (settled, root) = (settled(), File::open(&self.root)?);
        let events = self.watcher.as_ref().and_then(Watcher::take);
        // The first write to a new mapping updates the change time, except in tmpfs.
        let least = if is_tmpfs(&root)? {
            Touch::Opened
        } else {
            Touch::Changed
        };
        let with = |is_wanted: &dyn Fn(Touch) -> bool| {
            let all = events.iter().flatten().filter(|it| is_wanted(*it.1));
            BTreeSet::from_iter(all.map(|it| it.0.clone()))
        };
        let (changed, attributes) = (with(&|it| it >= least), with(&|it| it == Touch::Attributes));
        let has_events = !changed.is_empty()
            || !attributes.is_empty()
            || self.listed_at.is_none()
            || events.is_none() && self.watcher.is_some();
        let [mut open, mapped] = part.open_files.below(&self.root);
        open.append(&mut self.to_settle);
        let mut suspects = std::mem::replace(&mut self.suspects, mapped.clone());
        suspects.extend(mapped.into_iter().chain(changed));
        self.uncommitted.extend(suspects.iter().cloned());
        let is_due = self
            .listed_at
            .is_none_or(|at| !part.is_frozen && at.elapsed() > LIST_INTERVAL);
        let mut some = None;
        if let Some(mut paths) = events.filter(|_| !is_due) {
            for path in open.iter().chain(&suspects) {
                paths.entry(path.clone()).or_default();
            }
            if paths.is_empty() {
                return Ok(Sent::default());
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
        changes.unwritten = &attributes - &open;
        let mut records = changes.send(old, &mut listing, &self.scratch)?;
        let sent = Sent {
            has_changed: has_events || changes.has_differences,
            has_missed_a_file: changes.has_missed_a_file,
        };
        self.remember(&mut records, (!is_whole).then_some(known))?;
        Ok(sent)
    }

    /// Stores the records of a part. They take the place of `known`, or else of all.
    fn remember(
        &mut self,
        records: &mut Spool<Record>,
        known: Option<Vec<Record>>,
    ) -> io::Result<()> {
        let records = records.read()?.inspect(|record| {
            let unsettled = record
                .iter()
                .filter(|it| it.changed.is_none() && it.entry.size >= SETTLE_FROM_BYTES);
            self.unsettled
                .extend(unsettled.map(|it| it.entry.path.clone()));
        });
        let Some(known) = known else {
            return Catalogue::new(records, &self.scratch).map(|it| self.catalogue.replace(it));
        };
        for record in known {
            self.catalogue.set(&record.entry.path, None);
        }
        for record in records {
            let record = record?;
            self.catalogue.set(&record.entry.path.clone(), Some(record));
        }
        Ok(())
    }

    fn list_all(&mut self, progress: &Progress) -> io::Result<Listing> {
        self.listed_at = Some(Instant::now());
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
            for (path, touch) in paths {
                let is_replaced = touch == Touch::Replaced;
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
