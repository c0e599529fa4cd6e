//! The sending side of a copy.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    fs::File,
    io,
    os::unix::fs::MetadataExt as _,
    path::Path,
    sync::atomic::Ordering::Relaxed,
    time::{SystemTime, UNIX_EPOCH},
};

use super::{
    CopyError, Link, Pass, Progress,
    blocks::{BLOCK, BlockHash, Blocks, ZEROS},
    index::{FileHashes, Hashes, Index, Pair, is_unchanged, join},
    listing::{self, Inode, Kind, Listing, Record, as_path, is_below, split},
    protocol::{Begin, Change, Put, Receiver, Reply, Sender, Sink},
    spool::Spool,
};
use crate::{tree, volume::pack::SETTLE_SECONDS};

/// A pass detects this many renames of files of at least one block. It sends other files again.
const MAX_RENAMES: usize = 16 << 10;

/// The distance between two [`Change::Reached`]. It is short in tests, whose files are small.
const STRIDE: u64 = if cfg!(test) {
    2 * BLOCK as u64
} else {
    4 << 20
};

const TMPFS_MAGIC: u64 = 0x0102_1994;

/// The state of the sending side between passes. Without it, a pass reads all files on both sides.
#[derive(Default)]
pub struct Source {
    previous: Option<Previous>,
}

struct Previous {
    pass: u64,
    seed: u64,
    index: Index,
}

impl Source {
    /// Sends the changes of the tree at `root`. Temporary files are created in `scratch`.
    pub fn pass(
        &mut self,
        root: &Path,
        scratch: &Path,
        pass: Pass,
        link: Link<'_>,
    ) -> Result<(), CopyError> {
        Ok(self.run(root, scratch, pass, link, settled())?)
    }

    pub(super) fn run(
        &mut self,
        root: &Path,
        scratch: &Path,
        pass: Pass,
        link: Link<'_>,
        settled: i64,
    ) -> io::Result<()> {
        let (mut input, mut output) = (Receiver::new(link.input)?, Sender::new(link.output)?);
        let (previous, progress) = (self.previous.take(), link.progress);
        let begin = Begin {
            pass: rand::random(),
            previous: previous.as_ref().map(|it| it.pass),
            seed: previous.as_ref().map_or_else(rand::random, |it| it.seed),
            is_final: pass == Pass::Final,
        };
        output.send(&begin)?;
        output.flush()?;

        let directory = File::open(root)?;
        let sees_all_writes = begin.is_final || watch_mapped_writes(&directory)?;
        let mut listing = listing::list(root, scratch, progress)?;
        progress.files.store(listing.count, Relaxed);
        let Index {
            records,
            mut hashes,
        } = match (input.receive()?, previous) {
            (Reply::Published { version }, _) => {
                let is_repeated = begin.is_final && version == Some(listing.version);
                return Ok(is_repeated.then_some(()).ok_or(CopyError::Published)?);
            }
            (Reply::Unchanged, Some(previous)) => previous.index,
            (reply, _) => Index::receive(reply, &mut input, scratch, progress)?,
        };
        let settled = if sees_all_writes { settled } else { i64::MIN };
        let mut changes = Changes::new(
            directory,
            &mut output,
            progress,
            &mut hashes,
            begin.seed,
            settled,
        );
        let records = changes.send(records, &mut listing, scratch)?;
        let has_missed_a_file = changes.has_missed_a_file;
        self.previous = Some(Previous {
            pass: begin.pass,
            seed: begin.seed,
            index: Index { records, hashes },
        });
        if begin.is_final {
            // The destination verifies its files meanwhile.
            if has_missed_a_file || listing::version(root, progress)? != listing.version {
                return Err(CopyError::SourceChanged.into());
            }
            output.send(&Change::Commit(listing.version))?;
        }
        output.flush()
    }
}

/// Returns the time before which a changed file gets another change time if it changes again.
pub(super) fn settled() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now = i64::try_from(now.unwrap_or_default().as_nanos()).unwrap_or(0);
    now - SETTLE_SECONDS * 1_000_000_000
}

/// Makes the next write through any memory mapping update the change time of its file, which
/// happens only if the page was clean. Returns false for tmpfs, whose pages never become clean.
fn watch_mapped_writes(root: &File) -> io::Result<bool> {
    rustix::fs::syncfs(root)?;
    Ok(!is_tmpfs(root)?)
}

pub(super) fn is_tmpfs(root: &File) -> io::Result<bool> {
    Ok(u64::try_from(rustix::fs::fstatfs(root)?.f_type) == Ok(TMPFS_MAGIC))
}

/// A renamed file that the destination has moved out of its tree.
struct SetAside {
    /// Taken by the entry that gets the file.
    number: Option<u64>,
    old: Record,
}

/// Sends the changes of one pass.
pub(super) struct Changes<'a> {
    root: File,
    /// The directory that was opened last, and its path.
    parent: Option<(Vec<u8>, File)>,
    output: &'a mut dyn Sink,
    progress: &'a Progress,
    hashes: &'a mut Hashes,
    pub(super) max_renames: usize,
    /// The files of which only attributes were set since the index was made.
    pub(super) unwritten: BTreeSet<Vec<u8>>,
    set_aside: HashMap<Inode, SetAside>,
    seed: u64,
    settled: i64,
    buffer: Vec<u8>,
    /// Whether a file was removed or replaced between the listing and its turn.
    pub(super) has_missed_a_file: bool,
    /// Whether any entry or block differs from the index.
    pub(super) has_differences: bool,
}

impl<'a> Changes<'a> {
    pub(super) fn new(
        root: File,
        output: &'a mut dyn Sink,
        progress: &'a Progress,
        hashes: &'a mut Hashes,
        seed: u64,
        settled: i64,
    ) -> Self {
        Self {
            root,
            parent: None,
            output,
            progress,
            hashes,
            max_renames: MAX_RENAMES,
            unwritten: BTreeSet::new(),
            set_aside: HashMap::new(),
            seed,
            settled,
            buffer: vec![0; tree::XATTR_BUFFER.max(BLOCK)],
            has_missed_a_file: false,
            has_differences: false,
        }
    }

    /// Returns the records of the new index.
    pub(super) fn send(
        &mut self,
        mut index: Spool<Record>,
        listing: &mut Listing,
        scratch: &Path,
    ) -> io::Result<Spool<Record>> {
        let mut outdated = Spool::new(scratch)?;
        let new_files = self.plan(&mut index, listing, &mut outdated)?;
        self.remove(outdated, &new_files)?;
        let mut records = Spool::new(scratch)?;
        join(&mut index, &mut listing.records, |pair| {
            self.progress.step()?;
            match pair {
                (Some(old), Some(new)) if is_unchanged(&old, &new) => records.push(&old),
                (old, Some(new)) => {
                    let path = new.entry.path.clone();
                    let sent = self.put(old, new);
                    records.push(&sent.map_err(|error| tree::add_path(as_path(&path), error))?)
                }
                (_, None) => Ok(()),
            }
        })?;
        self.hashes.flush()?;
        self.output.send(&Change::Verify(listing.digests))?;
        self.output.flush()?;
        Ok(records)
    }

    /// Counts the changes and collects the outdated records of the index. Returns the files that
    /// have a new path and may have been renamed.
    fn plan(
        &mut self,
        index: &mut Spool<Record>,
        listing: &mut Listing,
        outdated: &mut Spool<Pair>,
    ) -> io::Result<HashSet<Inode>> {
        let mut new_files = HashSet::new();
        let (mut files, mut bytes, mut added, mut freed) = (0, 0_u64, 0_u64, 0_u64);
        join(index, &mut listing.records, |pair| {
            self.progress.step()?;
            if matches!(&pair, (Some(old), Some(new)) if is_unchanged(old, new)) {
                return Ok(());
            }
            files += 1;
            self.has_differences |=
                !matches!(&pair, (Some(old), Some(new)) if old.entry == new.entry);
            if let Some(new) = &pair.1 {
                bytes = bytes.saturating_add(new.entry.size);
                added = added.saturating_add(new.stored_bytes);
                let is_large = new.entry.size >= BLOCK as u64;
                if is_large && !is_same_file(&pair) && new_files.len() < self.max_renames {
                    new_files.extend(new.inode);
                }
            }
            let Some(old) = &pair.0 else { return Ok(()) };
            freed = freed.saturating_add(old.stored_bytes);
            outdated.push(&pair)
        })?;
        self.progress.changed_files.store(files, Relaxed);
        self.progress.changed_bytes.store(bytes, Relaxed);
        let growth = added.saturating_sub(freed);
        self.output.send(&Change::Grow(growth))?;
        Ok(new_files)
    }

    /// Sets renamed files aside, and removes the entries that cannot be updated in place.
    fn remove(&mut self, mut outdated: Spool<Pair>, new_files: &HashSet<Inode>) -> io::Result<()> {
        // A directory is removed after its entries.
        let mut directories: Vec<Vec<u8>> = Vec::new();
        for pair in outdated.read()? {
            self.progress.step()?;
            let pair = pair?;
            let is_same_file = is_same_file(&pair);
            let (Some(old), new) = pair else { continue };
            let (path, kind) = (old.entry.path.clone(), old.entry.kind);
            while let Some(directory) = directories.pop_if(|it| !is_below(&path, it)) {
                self.output.send(&Change::Remove(directory))?;
            }
            let has_same_kind = new.is_some_and(|new| new.entry.kind == kind);
            let renamed = old.inode.filter(|inode| {
                !is_same_file && new_files.contains(inode) && !self.set_aside.contains_key(inode)
            });
            match (kind, renamed) {
                (Kind::File, Some(inode)) => {
                    let number = self.set_aside.len() as u64;
                    self.output.send(&Change::SetAside { path, number })?;
                    let number = Some(number);
                    self.set_aside.insert(inode, SetAside { number, old });
                }
                (Kind::File | Kind::Directory, _) if has_same_kind => {}
                (Kind::Directory, _) => directories.push(path),
                _ => self.output.send(&Change::Remove(path))?,
            }
        }
        (directories.into_iter().rev()).try_for_each(|it| self.output.send(&Change::Remove(it)))
    }

    /// Sends an entry and returns its record for the index.
    fn put(&mut self, old: Option<Record>, mut new: Record) -> io::Result<Record> {
        let mut put = Put {
            entry: new.entry.clone(),
            is_sparse: new.stored_bytes < new.entry.size,
            ..Put::default()
        };
        let mut file = None;
        if matches!(new.entry.kind, Kind::File | Kind::Directory) {
            file = self.open(&new)?;
            match &file {
                Some(file) => {
                    put.xattrs = tree::xattrs(&tree::stable_path(file), &mut self.buffer)?
                }
                None => (self.has_missed_a_file, new.changed) = (true, None),
            }
        }
        let version = |it: &Record| {
            (
                it.inode,
                it.entry.kind,
                it.entry.size,
                it.entry.seconds,
                it.entry.nanoseconds,
            )
        };
        if let Some(old) = old
            .as_ref()
            .filter(|it| it.changed.is_some() && version(it) == version(&new))
            && new.entry.kind == Kind::File
            && self.unwritten.contains(&new.entry.path)
        {
            // The change time need not settle, because a write would alter the modification time.
            new.hashes = old.hashes;
            let digest = self.stored_digest(&new)?;
            self.output.send(&Change::Put(put))?;
            return self.output.send(&Change::Close(digest)).map(|()| new);
        }
        new.changed = new.changed.filter(|changed| *changed < self.settled);
        if new.entry.kind != Kind::File {
            return self.output.send(&Change::Put(put)).map(|()| new);
        }
        let old = old.filter(|old| {
            let set_aside = old.inode.and_then(|inode| self.set_aside.get(&inode));
            set_aside.is_none_or(|it| it.old.entry.path != old.entry.path)
        });
        let mut hashes = old.and_then(|old| old.hashes);
        if let Some(renamed) = new.inode.and_then(|inode| self.set_aside.get_mut(&inode))
            && let Some(number) = renamed.number.take()
        {
            (put.renamed, hashes) = (Some(number), renamed.old.hashes);
        }
        self.output.send(&Change::Put(put))?;
        self.send_content(file.as_ref(), new.entry.size, self.hashes.read(hashes))?;
        new.hashes = Some(self.hashes.end_file());
        Ok(new)
    }

    /// Returns [`Blocks::digest`] of a file without reading the file.
    fn stored_digest(&self, record: &Record) -> io::Result<u64> {
        let (mut hashes, mut digest) = (self.hashes.read(record.hashes), 0_u64);
        while let Some(block) = hashes.next_before(u64::MAX)? {
            let zeros = &ZEROS[..(record.entry.size - block.offset).min(BLOCK as u64) as usize];
            if block != BlockHash::of(self.seed, block.offset, zeros) {
                digest = digest.wrapping_add(block.low);
            }
        }
        Ok(digest)
    }

    /// Sends the blocks that differ from `old`. A file that has disappeared is sent as one hole, so
    /// that the destination has all entries of the listing.
    fn send_content(
        &mut self,
        file: Option<&File>,
        size: u64,
        mut old: FileHashes,
    ) -> io::Result<()> {
        let done = self.progress.done_bytes.load(Relaxed);
        let set_done = |bytes| {
            self.progress
                .done_bytes
                .store(done.saturating_add(bytes), Relaxed)
        };
        let mut blocks = file.map(|file| Blocks::new(file, size, self.seed, &mut self.buffer));
        let mut reached = 0;
        loop {
            let next = blocks.as_mut().map_or(Ok(None), Blocks::next)?;
            let offset = next.map_or(size, |(block, _)| block.offset);
            while let Some(gone) = old.next_before(offset)? {
                self.output.send(&Change::Hole(gone.offset))?;
                self.has_differences = true;
            }
            set_done(offset);
            let Some((block, data)) = next else { break };
            if offset >= reached + STRIDE {
                reached = offset;
                self.output.send(&Change::Reached(offset))?;
                self.output.flush()?;
            }
            if old.next_before(offset + 1)? != Some(block) {
                let data = data.to_vec();
                self.output.send(&Change::Block { offset, data })?;
                self.has_differences = true;
            }
            self.hashes.push(block)?;
            self.progress.step()?;
        }
        let digest = blocks.map_or(0, |blocks| blocks.digest);
        self.output.send(&Change::Close(digest))
    }

    /// Opens a file or directory of the listing. Returns `None` if its path now leads elsewhere.
    fn open(&mut self, record: &Record) -> io::Result<Option<File>> {
        let handle = match self.open_path(&record.entry.path) {
            Err(error) if tree::is_gone(&error) => return Ok(None),
            handle => handle?,
        };
        let found = handle.metadata()?;
        // The type is compared too, because inode numbers are reused.
        let has_kind = match record.entry.kind {
            Kind::File => found.is_file(),
            _ => found.is_dir(),
        };
        let is_same = has_kind && record.inode == Some((found.dev(), found.ino()));
        let open = || File::open(tree::stable_path(&handle));
        is_same.then(open).transpose()
    }

    fn open_path(&mut self, path: &[u8]) -> io::Result<File> {
        let (directory, name) = split(path);
        let parent = match self.parent.take() {
            Some((path, parent)) if path == directory => (path, parent),
            _ => (
                directory.to_vec(),
                tree::open_directory(&self.root, as_path(directory))?,
            ),
        };
        let (_, parent) = self.parent.insert(parent);
        match name {
            [] => parent.try_clone(),
            _ => Ok(tree::open_entry(parent, as_path(name).as_os_str())?),
        }
    }
}

/// Whether a path has the same regular file in the index and in the listing.
fn is_same_file(pair: &Pair) -> bool {
    let (Some(old), Some(new)) = pair else {
        return false;
    };
    old.inode == new.inode && [old.entry.kind, new.entry.kind] == [Kind::File; 2]
}
