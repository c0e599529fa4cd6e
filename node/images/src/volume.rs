//! Volumes as uncompressed tar archives. [`copy`] copies one to another node without an archive.
//!
//! An archive has directories, files, links and FIFOs, with their owners, modes, modification times
//! in seconds and extended attributes. It has no sockets and no devices.

pub mod copy;
mod fill;
mod layer;
mod pack;

use std::{
    fs::File,
    io::{self, BufReader, Read},
    os::unix::fs::fchown,
    path::Path,
};

use tar::EntryType;

pub use self::{
    fill::{copy_tree, fill},
    layer::{copy_layer, stage_written},
    pack::{Archive, Packer},
};
use crate::{
    Error,
    error::invalid,
    layer::{directory::Root, extract::write_entry, metadata, unpack::sync},
    stream::BUFFER,
    tar_entry::{Entry, for_each_entry, normalize},
};

/// The uid of the root directory of an unpacked volume whose files have lost their original owners.
/// No process has this uid. When the worker finds it, it gives all files to the user of the next
/// frontend that uses the volume and runs without a container.
pub const UNOWNED: u32 = u32::MAX - 1;

/// Unpacks an archive into an empty directory that no other user can reach, and syncs it. Reads
/// `archive` to its end. Without root, all files belong to the caller.
/// With `keeps_reserve`, fails before the disk is [full](crate::space).
pub fn unpack(archive: impl Read, directory: &Path, keeps_reserve: bool) -> Result<(), Error> {
    let failed = |error| Error::io("unpack the volume", error);
    let root = Root {
        keeps_reserve,
        ..Root::open(directory).map_err(failed)?
    };
    let mut tar = BufReader::with_capacity(BUFFER, archive);
    let entries = for_each_entry(&mut tar, failed, |mut entry, content| {
        extract(&root, &mut entry, content)
            .map_err(|error| Error::io(format!("unpack {:?}", entry.path), error))
    })?;
    sync(&root, entries).map_err(failed)
}

fn extract(root: &Root, entry: &mut Entry, content: impl Read) -> io::Result<()> {
    let is_root = rustix::process::geteuid().is_root();
    // Only root can create files in a directory that is not writable.
    if entry.kind == EntryType::Directory && !is_root {
        entry.mode |= 0o700;
    }
    let path = normalize(&entry.path)?;
    match (entry.kind, path.parent().zip(path.file_name())) {
        (EntryType::Char | EntryType::Block, _) => Ok(()),
        (_, Some((parent, name))) => {
            write_entry(root, &root.resolve(parent)?, name, entry, content)
        }
        (EntryType::Directory, None) => {
            metadata::apply(root, &root.file, entry)?;
            mark_if_unowned(&root.file, entry.uid)
        }
        (_, None) => Err(invalid("the root of a volume must be a directory")),
    }
}

/// A process without a container has a uid above 65535, which a copy replaces with `nobody`. Marks
/// the root directory of such a volume, so that its files get a new owner.
fn mark_if_unowned(root: &File, original_uid: u64) -> io::Result<()> {
    let was_replaced = rustix::process::geteuid().is_root() && u16::try_from(original_uid).is_err();
    fchown(root, was_replaced.then_some(UNOWNED), None)
}
