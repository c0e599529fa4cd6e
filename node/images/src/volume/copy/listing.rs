//! Lists a tree in the order of its paths, and computes the digests that verify a copy.

use std::{
    cmp::Ordering,
    ffi::OsStr,
    fs::Metadata,
    io,
    os::unix::{
        ffi::OsStrExt as _,
        fs::{FileTypeExt as _, MetadataExt as _},
    },
    path::Path,
};

use fleet_wire::Wire;
use twox_hash::XxHash3_128;

use super::{
    Progress,
    spool::{Sorter, Spool},
};
use crate::{
    layer::metadata::mapped_id,
    tree::{self, Node},
};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Wire)]
pub(super) enum Kind {
    #[default]
    #[wire(0)]
    File,
    #[wire(1)]
    Directory,
    #[wire(2)]
    Symlink,
    #[wire(3)]
    Fifo,
    /// A further name of a file. The first name in the listing is the [`Kind::File`].
    #[wire(4)]
    HardLink,
}

/// What a copy keeps of a directory entry, apart from its content and extended attributes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub(super) struct Entry {
    /// Relative to the root, for which it is empty.
    #[wire(1)]
    pub(super) path: Vec<u8>,
    #[wire(2)]
    pub(super) kind: Kind,
    #[wire(3)]
    pub(super) mode: u32,
    #[wire(4)]
    pub(super) uid: u32,
    #[wire(5)]
    pub(super) gid: u32,
    /// The modification time.
    #[wire(6)]
    pub(super) seconds: i64,
    #[wire(7)]
    pub(super) nanoseconds: u32,
    /// Zero except for a file.
    #[wire(8)]
    pub(super) size: u64,
    /// The target of a symbolic link, or the path of the file of a hard link.
    #[wire(9)]
    pub(super) target: Vec<u8>,
}

/// The device and inode number of a file.
pub(super) type Inode = (u64, u64);

/// An entry, and what a node knows about its own copy of it.
#[derive(Clone, Debug, Default, Wire)]
pub(super) struct Record {
    #[wire(1)]
    pub(super) entry: Entry,
    #[wire(2)]
    pub(super) inode: Option<Inode>,
    /// The change time in nanoseconds. Programs can set the modification time, but not this one.
    /// `None` in an index if the file could have changed without getting another change time.
    #[wire(3)]
    pub(super) changed: Option<i64>,
    #[wire(4)]
    pub(super) has_links: bool,
    /// The size without holes.
    #[wire(5)]
    pub(super) stored_bytes: u64,
    /// In an index, where the hashes of the blocks start and end.
    #[wire(6)]
    pub(super) hashes: Option<(u64, u64)>,
}

/// Digests of a tree that are equal on both sides.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Wire)]
pub(super) struct Digests {
    /// Of paths, types, sizes, times and links.
    #[wire(1)]
    pub(super) layout: u64,
    /// Of owners and modes, which only root can reproduce.
    #[wire(2)]
    pub(super) access: u64,
}

pub(super) struct Listing {
    /// Each directory is followed by everything below it.
    pub(super) records: Spool<Record>,
    pub(super) count: u64,
    pub(super) digests: Digests,
    /// The result of [`version`].
    pub(super) version: u64,
    /// The sum of the [`seal`]s of all names of files.
    pub(super) seal: u64,
}

pub(super) fn as_path(bytes: &[u8]) -> &Path {
    OsStr::from_bytes(bytes).as_ref()
}

/// The order of a listing.
pub(super) fn compare(a: &[u8], b: &[u8]) -> Ordering {
    match a == b {
        true => Ordering::Equal,
        false => sort_key(a).cmp(sort_key(b)),
    }
}

pub(super) fn sort_key(path: &[u8]) -> impl Iterator<Item = u8> {
    path.iter().map(|&byte| if byte == b'/' { 0 } else { byte })
}

/// Splits a path into its directory and its name.
pub(super) fn split(path: &[u8]) -> (&[u8], &[u8]) {
    match path.iter().rposition(|byte| *byte == b'/') {
        Some(slash) => (&path[..slash], &path[slash + 1..]),
        None => (&[], path),
    }
}

pub(super) fn is_below(path: &[u8], directory: &[u8]) -> bool {
    let rest = path.strip_prefix(directory);
    directory.is_empty() || rest.is_some_and(|rest| rest.starts_with(b"/"))
}

fn hash(numbers: &[u64], texts: &[&[u8]]) -> u64 {
    let mix = |seed, bytes: &[u8]| XxHash3_128::oneshot_with_seed(seed, bytes) as u64;
    let seed = (numbers.iter()).fold(0, |seed, number| mix(seed, &number.to_le_bytes()));
    texts.iter().fold(seed, |seed, text| mix(seed, text))
}

fn change_time(file: &Metadata) -> i64 {
    let seconds = file.ctime().wrapping_mul(1_000_000_000);
    seconds.wrapping_add(file.ctime_nsec())
}

/// Returns a number that changes whenever a regular file is changed. It is zero for other types.
pub(super) fn seal(file: &Metadata) -> u64 {
    match file.is_file() {
        true => hash(&[file.ino(), change_time(file).cast_unsigned()], &[]),
        false => 0,
    }
}

fn version_of(node: &Node<'_>) -> u64 {
    let (file, path) = (node.metadata, node.path.as_os_str().as_bytes());
    let changed = change_time(file).cast_unsigned();
    hash(&[file.ino(), file.len(), changed], &[path])
}

/// Returns a number that changes whenever anything in the tree is changed.
pub(super) fn version(root: &Path, progress: &Progress) -> io::Result<u64> {
    let mut version = 0_u64;
    tree::walk(root, |node| {
        version = version.wrapping_add(version_of(node));
        progress.step()
    })?;
    Ok(version)
}

/// Lists `root`. The result describes a valid tree even if processes change `root` meanwhile.
pub(super) fn list(root: &Path, scratch: &Path, progress: &Progress) -> io::Result<Listing> {
    collect(scratch, progress, |visit| tree::walk(root, visit))
}

/// Lists what `walk` visits, which includes the directory of each entry.
pub(super) fn collect(
    scratch: &Path,
    progress: &Progress,
    walk: impl FnOnce(&mut dyn FnMut(&Node<'_>) -> io::Result<()>) -> io::Result<()>,
) -> io::Result<Listing> {
    let mut listing = Listing::new(scratch)?;
    let mut by_path = Sorter::new(scratch)?;
    walk(&mut |node| {
        listing.version = listing.version.wrapping_add(version_of(node));
        listing.seal = listing.seal.wrapping_add(seal(node.metadata));
        if let Some(record) = Record::of(node)? {
            by_path.push(sort_key(&record.entry.path).collect(), &record)?;
        }
        progress.step()
    })?;
    let (mut by_inode, mut has_links) = (Sorter::new(scratch)?, false);
    let (mut directories, mut previous) = (Vec::<Vec<u8>>::new(), None);
    for record in by_path.finish()? {
        let record: Record = record?;
        let path = &record.entry.path;
        while directories.pop_if(|it| !is_below(path, it)).is_some() {}
        // A name that is replaced during the walk can appear twice, also with two types.
        let has_parent = directories.last().is_none_or(|it| it == split(path).0);
        if !has_parent || previous.as_ref() == Some(path) {
            continue;
        }
        previous = Some(path.clone());
        if record.entry.kind == Kind::Directory {
            directories.push(path.clone());
        }
        if let Some((device, number)) = record.inode.filter(|_| record.has_links) {
            let inode = [device, number].into_iter().flat_map(u64::to_be_bytes);
            by_inode.push(inode.chain(sort_key(path)).collect(), &record)?;
            has_links = true;
        }
        listing.push(&record)?;
        progress.step()?;
    }
    match has_links {
        true => listing.with_hard_links(by_inode, scratch, progress),
        false => Ok(listing),
    }
}

impl Listing {
    fn new(scratch: &Path) -> io::Result<Self> {
        Ok(Self {
            records: Spool::new(scratch)?,
            count: 0,
            digests: Digests::default(),
            version: 0,
            seal: 0,
        })
    }

    fn push(&mut self, record: &Record) -> io::Result<()> {
        let (entry, Digests { layout, access }) = (&record.entry, &mut self.digests);
        // File systems differ in the precision and the range of times.
        let seconds = entry.seconds.clamp(0, i32::MAX.into()).cast_unsigned();
        let numbers = [entry.kind as u64, entry.size, seconds];
        *layout = layout.wrapping_add(hash(&numbers, &[&entry.path, &entry.target]));
        let [uid, gid] = [entry.uid, entry.gid].map(|id| mapped_id(id.into()).into());
        *access = access.wrapping_add(hash(&[entry.mode.into(), uid, gid], &[&entry.path]));
        self.count += 1;
        self.records.push(record)
    }

    /// Turns all names of a file but the first into hard links. `by_inode` has all those names.
    fn with_hard_links(
        mut self,
        by_inode: Sorter<Record>,
        scratch: &Path,
        progress: &Progress,
    ) -> io::Result<Self> {
        let (mut by_path, mut first) = (Sorter::new(scratch)?, Record::default());
        for record in by_inode.finish()? {
            let mut record = record?;
            if record.inode == first.inode {
                record.stored_bytes = 0;
                record.entry = Entry {
                    path: record.entry.path,
                    kind: Kind::HardLink,
                    target: first.entry.path.clone(),
                    ..Entry::default()
                };
            } else {
                first = record.clone();
            }
            by_path.push(sort_key(&record.entry.path).collect(), &record)?;
            progress.step()?;
        }
        let (mut linked, records) = (by_path.finish()?, self.records.read()?);
        let mut listing = Self {
            version: self.version,
            seal: self.seal,
            ..Self::new(scratch)?
        };
        for record in records {
            let record = record?;
            let replacement = record.has_links.then(|| linked.next()).flatten();
            listing.push(&replacement.unwrap_or(Ok(record))?)?;
            progress.step()?;
        }
        Ok(listing)
    }
}

impl Record {
    /// Returns the record of an entry of the other side.
    pub(super) fn remote(entry: Entry, stored_bytes: u64) -> Self {
        Self {
            entry,
            stored_bytes,
            ..Self::default()
        }
    }

    /// Returns `None` for a socket or a device.
    fn of(node: &Node<'_>) -> io::Result<Option<Self>> {
        let file = node.metadata;
        let (kind, target) = match file.file_type() {
            kind if kind.is_file() => (Kind::File, Vec::new()),
            kind if kind.is_dir() => (Kind::Directory, Vec::new()),
            kind if kind.is_fifo() => (Kind::Fifo, Vec::new()),
            kind if kind.is_symlink() => {
                let target = rustix::fs::readlinkat(node.handle, "", Vec::new())?;
                (Kind::Symlink, target.into_bytes())
            }
            _ => return Ok(None),
        };
        let size = if file.is_file() { file.len() } else { 0 };
        Ok(Some(Self {
            entry: Entry {
                path: node.path.as_os_str().as_bytes().to_vec(),
                kind,
                mode: file.mode() & 0o7777,
                uid: file.uid(),
                gid: file.gid(),
                seconds: file.mtime(),
                nanoseconds: file.mtime_nsec() as u32,
                size,
                target,
            },
            inode: Some((file.dev(), file.ino())),
            changed: Some(change_time(file)),
            has_links: file.is_file() && file.nlink() > 1,
            stored_bytes: size.min(file.blocks().saturating_mul(512)),
            hashes: None,
        }))
    }
}
