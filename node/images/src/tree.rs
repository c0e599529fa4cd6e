//! Walks a directory tree that untrusted processes may change at the same time.
//!
//! Each file is opened from its parent without following symlinks, and is then used only through
//! its descriptor. A symlink that replaces a directory therefore cannot lead out of the tree.

use std::{
    ffi::OsStr,
    fs::{self, File, Metadata},
    io,
    os::{fd::AsRawFd as _, unix::fs::MetadataExt as _},
    path::{Component, Path, PathBuf},
};

use rustix::{
    fs::{AtFlags, Gid, Mode, OFlags, Uid},
    io::Errno,
};

use crate::error::invalid;

/// The limit for nested directories. Walking or removing a tree takes descriptors and a stack frame
/// for each level.
pub const MAX_DEPTH: usize = 128;

/// The kernel limits the value of an extended attribute, and the list of their names, to 64 KiB.
pub(crate) const XATTR_BUFFER: usize = 2 * (64 << 10);

/// A file of any type.
pub struct Node<'a> {
    /// Relative to the root, for which it is empty.
    pub path: &'a Path,
    pub metadata: &'a Metadata,
    /// Opened with `O_PATH`.
    pub(crate) handle: &'a File,
}

impl Node<'_> {
    /// Returns a path that leads to this file even if it was renamed or replaced.
    #[must_use]
    pub fn stable_path(&self) -> PathBuf {
        stable_path(self.handle)
    }
}

/// Returns a path that leads to an open file even if it was renamed or replaced.
#[must_use]
pub fn stable_path(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

/// Opens an entry of `directory` with `O_PATH`, which has no effect on a FIFO or a device.
pub fn open_entry(directory: &File, name: &OsStr) -> rustix::io::Result<File> {
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    rustix::fs::openat(directory, name, flags, Mode::empty()).map(File::from)
}

/// Opens a directory below `root`. Fails if `path` has a symbolic link or leads upwards.
pub fn open_directory(root: &File, path: &Path) -> io::Result<File> {
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let mut directory = root.try_clone()?;
    for (depth, component) in path.components().enumerate() {
        let (Component::Normal(name), ..MAX_DEPTH) = (component, depth) else {
            return Err(invalid(format!("{path:?} is not a valid path")));
        };
        directory = rustix::fs::openat(&directory, name, flags, Mode::empty())?.into();
    }
    Ok(directory)
}

/// Returns the extended attributes whose names are UTF-8. `buffer` has [`XATTR_BUFFER`] bytes.
pub(crate) fn xattrs(path: &Path, buffer: &mut [u8]) -> io::Result<Vec<(String, Vec<u8>)>> {
    let (names, value) = buffer.split_at_mut(XATTR_BUFFER / 2);
    let length = match rustix::fs::listxattr(path, &mut *names) {
        Err(Errno::NOTSUP) => 0,
        length => length?,
    };
    let names = names[..length].split(|byte| *byte == 0);
    let names = names.filter_map(|name| str::from_utf8(name).ok());
    let mut all = Vec::new();
    for name in names.filter(|name| !name.is_empty()) {
        match rustix::fs::getxattr(path, name, &mut *value) {
            Err(Errno::NODATA) => {}
            length => all.push((name.to_owned(), value[..length?].to_vec())),
        }
    }
    Ok(all)
}

/// Visits `root` and everything below it, each directory before its entries.
pub fn walk(root: &Path, mut visit: impl FnMut(&Node<'_>) -> io::Result<()>) -> io::Result<()> {
    descend(&File::open(root)?, Path::new(""), true, &mut visit)
}

/// Visits `path` if it exists below `root`, and with `is_deep` also everything below it.
pub(crate) fn walk_at(
    root: &File,
    path: &Path,
    is_deep: bool,
    mut visit: impl FnMut(&Node<'_>) -> io::Result<()>,
) -> io::Result<()> {
    let handle = match path.parent().zip(path.file_name()) {
        Some((parent, name)) => {
            open_directory(root, parent).and_then(|it| Ok(open_entry(&it, name)?))
        }
        None => root.try_clone(),
    };
    match handle {
        Err(error) if is_gone(&error) => Ok(()),
        handle => descend(&handle?, path, is_deep, &mut visit),
    }
}

/// Whether a path was not opened because it, or one of its directories, was removed or replaced.
pub(crate) fn is_gone(error: &io::Error) -> bool {
    let errno = Errno::from_io_error(error);
    matches!(errno, Some(Errno::NOENT | Errno::NOTDIR | Errno::LOOP))
}

fn descend(
    handle: &File,
    path: &Path,
    is_deep: bool,
    visit: &mut impl FnMut(&Node<'_>) -> io::Result<()>,
) -> io::Result<()> {
    let metadata = &handle.metadata()?;
    let node = Node {
        path,
        metadata,
        handle,
    };
    let add_path = |error| add_path(path, error);
    visit(&node).map_err(add_path)?;
    if !is_deep || !metadata.is_dir() {
        return Ok(());
    }
    if path.iter().count() > MAX_DEPTH {
        return Err(invalid(format!("more than {MAX_DEPTH} nested directories")));
    }
    for entry in fs::read_dir(node.stable_path()).map_err(add_path)? {
        let name = entry?.file_name();
        match open_entry(handle, &name) {
            Err(Errno::NOENT) => {}
            child => descend(&child?, &path.join(name), true, visit)?,
        }
    }
    Ok(())
}

/// Adds the path of a file to an error of the operating system.
pub(crate) fn add_path(path: &Path, error: io::Error) -> io::Error {
    match error.raw_os_error() {
        Some(_) => io::Error::new(error.kind(), format!("{path:?}: {error}")),
        None => error,
    }
}

/// Changes the owner of a whole tree. `root` is changed last, so its owner shows whether the change
/// is complete.
pub fn set_owner(root: &Path, uid: u32, gid: u32) -> io::Result<()> {
    let (user, group) = (Some(Uid::from_raw(uid)), Some(Gid::from_raw(gid)));
    walk(root, |node| {
        if !node.path.as_os_str().is_empty() {
            rustix::fs::chownat(node.handle, "", user, group, AtFlags::EMPTY_PATH)?;
        }
        Ok(())
    })?;
    std::os::unix::fs::chown(root, Some(uid), Some(gid))
}

/// Returns the disk space that a tree uses. Each hard link counts for its share of the file.
pub fn used_bytes(root: &Path) -> io::Result<u64> {
    let mut bytes = 0;
    walk(root, |Node { metadata, .. }| {
        let links = if metadata.is_dir() {
            1
        } else {
            metadata.nlink()
        };
        bytes += metadata.blocks() * 512 / links.max(1);
        Ok(())
    })?;
    Ok(bytes)
}
