//! Writes entries as a deterministic tar: sorted, without owners, and with permissions reduced to
//! "executable or not".

use std::fs::File;
use std::io::{self, BufWriter, Seek as _, Write};
use std::path::Path;

use sha2::{Digest as _, Sha256};
use tar::{Builder, EntryType, Header};

use super::tree::{Entries, Entry};
use super::{Location, Package, Scratch};
use crate::error::Error;

/// `modified` is the modification time of all entries, in seconds since the Unix epoch.
pub(super) fn write(entries: &Entries, modified: u64) -> Result<Package, Error> {
    let (scratch, file) = Scratch::create()?;
    let mut tar = Builder::new(BufWriter::new(&file));
    let mut entries = entries.iter().peekable();
    while let Some((path, entry)) = entries.next() {
        // Only an empty directory needs an entry of its own.
        if entries
            .peek()
            .is_some_and(|(next, _)| next.starts_with(path))
        {
            continue;
        }
        append(&mut tar, path, entry, modified)
            .map_err(|error| Error::failed(format!("cannot pack {}: {error}", path.display())))?;
    }
    let flushed = tar.into_inner().and_then(|mut buffer| buffer.flush());
    flushed
        .and_then(|()| package(&file, Location::Temporary(scratch)))
        .map_err(|error| Error::failed(format!("cannot write the archive: {error}")))
}

/// Returns an existing tar as a package, without repacking it.
pub(super) fn unchanged(archive: Scratch) -> Result<Package, Error> {
    File::open(archive.path())
        .and_then(|file| package(&file, Location::Temporary(archive)))
        .map_err(|error| Error::failed(format!("cannot read the archive: {error}")))
}

/// Hashes a complete archive.
pub(super) fn package(mut file: &File, location: Location) -> io::Result<Package> {
    file.rewind()?;
    let mut hash = Sha256::new();
    let size = io::copy(&mut file, &mut hash)?;
    Ok(Package {
        sha256: format!("{:x}", hash.finalize()),
        size,
        file: location,
    })
}

fn append(
    tar: &mut Builder<impl Write>,
    path: &Path,
    entry: &Entry,
    modified: u64,
) -> io::Result<()> {
    let mut header = Header::new_gnu();
    header.set_mtime(modified);
    header.set_uid(0);
    header.set_gid(0);
    header.set_size(0);
    match entry {
        Entry::Directory => {
            header.set_entry_type(EntryType::Directory);
            header.set_mode(0o755);
            tar.append_data(&mut header, path, io::empty())
        }
        Entry::Link(target) => {
            header.set_entry_type(EntryType::Symlink);
            header.set_mode(0o777);
            tar.append_link(&mut header, path, target)
        }
        Entry::File(content) => {
            header.set_entry_type(EntryType::Regular);
            header.set_mode(if content.is_executable() {
                0o755
            } else {
                0o644
            });
            header.set_size(content.size());
            let mut reader = content.open()?;
            tar.append_data(&mut header, path, &mut reader)?;
            // A short entry would shift everything after it.
            if reader.limit() > 0 {
                return Err(io::Error::other("it became shorter while it was read"));
            }
            Ok(())
        }
    }
}
