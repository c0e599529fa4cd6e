//! Writes one tar entry into a layer directory. A later entry replaces an earlier one.

use std::{
    ffi::OsStr,
    fs::File,
    io::{self, Read, Write as _},
    os::unix::ffi::OsStrExt as _,
    path::Path,
};

use rustix::fs::{AtFlags, FileType, Mode, OFlags};
use tar::EntryType;

use super::{
    directory::{Directory, Kind, Root},
    metadata,
};
use crate::{
    error::invalid,
    stream::{check_layer_size, for_each_chunk},
    tar_entry::{Entry, normalize, truncated},
};

/// The name prefix of a whiteout: an entry that deletes a file of the lower layers. `.wh..wh..opq`
/// hides all that the lower layers have in its directory.
const WHITEOUT: &[u8] = b".wh.";

pub(super) fn extract(root: &Root, entry: &Entry, content: impl Read) -> io::Result<()> {
    metadata::check(entry)?;
    check_layer_size(entry.size)?;
    let path = normalize(&entry.path)?;
    let Some((parent, name)) = path.parent().zip(path.file_name()) else {
        // The entry for the root is ignored, because the owner and mode of a container's root come
        // from the upper directory of the overlay.
        return match entry.kind {
            EntryType::Directory => Ok(()),
            _ => Err(invalid("the root of a layer must be a directory")),
        };
    };
    // Skip the internal directories of AUFS, such as `.wh..wh.orph`, which old images contain.
    if parent
        .iter()
        .any(|name| name.as_bytes().starts_with(WHITEOUT))
    {
        return Ok(());
    }
    if let Some(hidden) = name.as_bytes().strip_prefix(WHITEOUT) {
        return whiteout(root, parent, hidden);
    }
    write_entry(root, &root.resolve(parent)?, name, entry, content)
}

/// Writes an entry below `root`, also if its name is that of a whiteout. If it would use the
/// [reserve](crate::space), the error wraps a [`crate::Error`].
pub fn write(root: &Root, entry: &Entry, content: impl Read) -> io::Result<()> {
    let path = normalize(&entry.path)?;
    let split = path.parent().zip(path.file_name());
    let (parent, name) = split.ok_or_else(|| invalid("the entry has no name"))?;
    write_entry(root, &root.resolve(parent)?, name, entry, content)
}

pub(crate) fn write_entry(
    root: &Root,
    parent: &Directory,
    name: &OsStr,
    entry: &Entry,
    content: impl Read,
) -> io::Result<()> {
    match entry.kind {
        EntryType::Directory => metadata::apply(root, &parent.ensure_directory(name)?.file, entry),
        // This is how overlayfs represents a whiteout.
        EntryType::Char if entry.device == (0, 0) => parent.whiteout(name),
        // A device node would give access to the host's hardware, so it becomes an empty file.
        // The runtime mounts its own /dev.
        EntryType::Regular | EntryType::Continuous | EntryType::Char | EntryType::Block => {
            let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
            let file =
                parent.replace(name, |at| rustix::fs::openat(at, name, flags, Mode::RUSR))?;
            let file = File::from(file);
            write_content(root, &file, entry.size, content)?;
            metadata::apply(root, &file, entry)
        }
        EntryType::Symlink if entry.link.as_os_str().is_empty() => {
            Err(invalid("the symbolic link has no target"))
        }
        EntryType::Symlink => {
            parent.replace(name, |at| rustix::fs::symlinkat(&entry.link, at, name))?;
            metadata::apply_at(&parent.file, name, entry)
        }
        EntryType::Fifo => {
            parent.replace(name, |at| {
                rustix::fs::mknodat(at, name, FileType::Fifo, Mode::empty(), 0)?;
                rustix::fs::chmodat(at, name, Mode::from_raw_mode(entry.mode), AtFlags::empty())
            })?;
            metadata::apply_at(&parent.file, name, entry)
        }
        EntryType::Link => hard_link(root, parent, name, &normalize(&entry.link)?),
        EntryType::GNUSparse => Err(invalid(
            "sparse entries are not supported; create the tar without --sparse",
        )),
        other => Err(invalid(format!(
            "tar entry type {:?} is not supported",
            char::from(other.as_byte())
        ))),
    }
}

fn write_content(root: &Root, mut file: &File, size: u64, content: impl Read) -> io::Result<()> {
    let mut remaining = size;
    for_each_chunk(content, |chunk| {
        // Repeated for each chunk, because other processes write to the disk too.
        root.ensure_space(remaining)?;
        remaining -= chunk.len() as u64;
        file.write_all(chunk)
    })?;
    if remaining > 0 {
        return Err(truncated());
    }
    Ok(())
}

fn whiteout(root: &Root, parent: &Path, hidden: &[u8]) -> io::Result<()> {
    if matches!(hidden, b"" | b"." | b"..") {
        return Err(invalid("the whiteout does not name a file"));
    }
    let mut directory = root.root_directory()?;
    for name in parent {
        // Ignore a whiteout inside a directory that this layer deletes or replaces. Some builders
        // write one for each former entry of such a directory.
        if !matches!(directory.kind(name)?, Kind::Directory | Kind::Missing) {
            return Ok(());
        }
        directory = directory.ensure_directory(name)?;
    }
    match hidden {
        b".wh..opq" => directory.make_opaque(),
        _ => directory.whiteout(OsStr::from_bytes(hidden)),
    }
}

fn hard_link(root: &Root, parent: &Directory, name: &OsStr, target: &Path) -> io::Result<()> {
    let refused = || {
        invalid(format!(
            "it is a hard link to {target:?}, which is not a file of the same layer; \
             use a copy or a symbolic link"
        ))
    };
    let (source, source_name) = target
        .parent()
        .zip(target.file_name())
        .ok_or_else(refused)?;
    let source = root.resolve(source)?;
    if !matches!(source.kind(source_name)?, Kind::Other | Kind::Symlink) {
        return Err(refused());
    }
    let (from, to) = (source.host_path(source_name), parent.host_path(name));
    // GNU tar stores a file that is listed twice as a link to itself.
    if from == to {
        return Ok(());
    }
    // Refuse if `name` is a directory that contains the target, because replacing it would delete
    // the target.
    if from.starts_with(to) {
        return Err(refused());
    }
    parent.replace(name, |at| {
        rustix::fs::linkat(&source.file, source_name, at, name, AtFlags::empty())
    })
}
