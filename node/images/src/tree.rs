//! Walks a directory tree that untrusted processes may change at the same time.
//!
//! Each file is opened from its parent without following symlinks, and is then used only through
//! its descriptor. A symlink that replaces a directory therefore cannot lead out of the tree.

use std::{
    fs::{self, File, Metadata},
    io,
    os::{fd::AsRawFd as _, unix::fs::MetadataExt as _},
    path::{Path, PathBuf},
};

use rustix::{
    fs::{AtFlags, Gid, Mode, OFlags, Uid},
    io::Errno,
};

use crate::error::invalid;

/// The limit for nested directories. Walking or removing a tree takes descriptors and a stack frame
/// for each level.
pub(crate) const MAX_DEPTH: usize = 128;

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
        format!("/proc/self/fd/{}", self.handle.as_raw_fd()).into()
    }
}

/// Visits `root` and everything below it, each directory before its entries.
pub fn walk(root: &Path, mut visit: impl FnMut(&Node<'_>) -> io::Result<()>) -> io::Result<()> {
    descend(&File::open(root)?, Path::new(""), &mut visit)
}

fn descend(
    handle: &File,
    path: &Path,
    visit: &mut impl FnMut(&Node<'_>) -> io::Result<()>,
) -> io::Result<()> {
    let metadata = &handle.metadata()?;
    let node = Node {
        path,
        metadata,
        handle,
    };
    let add_path = |error: io::Error| match error.raw_os_error() {
        Some(_) => io::Error::new(error.kind(), format!("{path:?}: {error}")),
        None => error,
    };
    visit(&node).map_err(add_path)?;
    if !metadata.is_dir() {
        return Ok(());
    }
    if path.iter().count() > MAX_DEPTH {
        return Err(invalid(format!("more than {MAX_DEPTH} nested directories")));
    }
    for entry in fs::read_dir(node.stable_path()).map_err(add_path)? {
        let name = entry?.file_name();
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        match rustix::fs::openat(handle, &name, flags, Mode::empty()) {
            Err(Errno::NOENT) => {}
            child => descend(&child?.into(), &path.join(name), visit)?,
        }
    }
    Ok(())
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
