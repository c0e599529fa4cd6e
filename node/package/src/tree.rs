//! A tree of source files to pack into a tar for upload, either a directory or a Git commit.

use fleet_manifest::compose::PathKind;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Seek as _, SeekFrom};
use std::path::{Component, Path, PathBuf};

use super::Scratch;
use crate::{error::Error, text::decode};

/// The size limit of a manifest, Dockerfile or ignore file.
pub(super) const MAX_TEXT_BYTES: u64 = 1 << 20;

/// Paths are relative to the root of the tree, which is the empty path.
pub(super) trait Tree {
    /// Whether `.dockerignore` applies even if no service has a Dockerfile.
    const ALWAYS_APPLIES_DOCKERIGNORE: bool;

    /// What to do if the tree has Git LFS pointers.
    const LFS_REMEDY: &'static str;

    /// Reads a small file, following links. `None` if there is no such file.
    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>, Error>;

    /// Like [`Self::read`], for a file that must be text.
    fn read_text(&self, path: &str) -> Result<Option<String>, Error> {
        let bytes = self.read(Path::new(path))?;
        bytes.map(|bytes| decode(path, &bytes)).transpose()
    }

    /// Follows links.
    fn is_directory(&self, path: &Path) -> bool;

    /// The names in the root directory.
    fn top_level(&self) -> Vec<PathBuf>;

    /// Returns the temporary tar file from which the files of a commit were listed. `None` for a
    /// directory.
    fn take_archive(&mut self) -> Option<Scratch> {
        None
    }

    /// The modification time that every entry gets in the tar, in seconds since the epoch.
    fn modified(&self) -> u64 {
        0
    }

    /// The name of the tree in messages.
    fn name(&self) -> String;

    fn kind(&self, path: &Path) -> PathKind;

    fn is_tracked(&self, path: &Path) -> bool;

    /// Calls `read` with a directory that has the files.
    fn on_disk<T>(&self, read: impl FnOnce(&Path) -> Result<T, Error>) -> Result<T, Error>;
}

pub(super) type Entries = BTreeMap<PathBuf, Entry>;

pub(super) enum Entry {
    Directory,
    File(Content),
    Link(PathBuf),
}

pub(super) enum Content {
    Memory(Vec<u8>),
    /// A file, or a part of one.
    Disk {
        file: PathBuf,
        offset: u64,
        size: u64,
        executable: bool,
    },
}

impl Content {
    pub(super) fn size(&self) -> u64 {
        match self {
            Self::Memory(bytes) => bytes.len() as u64,
            Self::Disk { size, .. } => *size,
        }
    }

    pub(super) fn is_executable(&self) -> bool {
        matches!(self, Self::Disk { executable, .. } if *executable)
    }

    pub(super) fn open(&self) -> io::Result<io::Take<Box<dyn Read + '_>>> {
        let reader: Box<dyn Read> = match self {
            Self::Memory(bytes) => Box::new(bytes.as_slice()),
            Self::Disk { file, offset, .. } => {
                let mut file = File::open(file)?;
                file.seek(SeekFrom::Start(*offset))?;
                Box::new(file)
            }
        };
        Ok(reader.take(self.size()))
    }
}

/// Lists `path` as a regular file with the content `bytes`. A regular file that is already listed
/// keeps its mode and content.
pub(super) fn ensure_file(entries: &mut Entries, path: &Path, bytes: &[u8]) {
    if !matches!(entries.get(path), Some(Entry::File(_))) {
        entries.insert(path.into(), Entry::File(Content::Memory(bytes.into())));
    }
}

/// Returns the paths and sizes of the files and links.
pub(super) fn files(entries: &Entries) -> Vec<(PathBuf, u64)> {
    let files = entries.iter().filter_map(|(path, entry)| match entry {
        Entry::File(content) => Some((path.clone(), content.size())),
        Entry::Link(_) => Some((path.clone(), 0)),
        Entry::Directory => None,
    });
    files.collect()
}

/// Whether `path` is an entry, a parent directory of one, or below a symbolic link. False for the
/// root.
pub(super) fn contains(entries: &Entries, path: &Path) -> bool {
    path != ""
        && entries.iter().any(|(name, entry)| {
            name.starts_with(path) || (matches!(entry, Entry::Link(_)) && path.starts_with(name))
        })
}

/// Refuses a file that is too large for [`Tree::read`].
pub(super) fn check_text_size(path: &Path, size: u64) -> Result<(), Error> {
    if size > MAX_TEXT_BYTES {
        let message = format!("{} is larger than {MAX_TEXT_BYTES} bytes", path.display());
        return Err(Error::invalid(message).hint("shorten it"));
    }
    Ok(())
}

/// Removes `.` and `..` without looking at any file. `None` if the path leaves the root.
pub(super) fn normalize(path: &Path) -> Option<PathBuf> {
    let mut normal = PathBuf::new();
    for component in path.components() {
        match component {
            Component::Normal(name) => normal.push(name),
            Component::CurDir => {}
            Component::ParentDir if normal.pop() => {}
            _ => return None,
        }
    }
    Some(normal)
}

/// Whether a file only exists so that Git keeps its directory.
pub(super) fn is_placeholder(path: &Path) -> bool {
    [".gitkeep", ".keep", ".gitignore", ".empty", ".DS_Store"]
        .iter()
        .any(|it| path.ends_with(it))
}
