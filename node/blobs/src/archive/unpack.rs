//! Unpacks an archive into a new directory, and never writes outside it.
//!
//! The entries are written like those of a layer, as in a chroot. So even a bug in the checks cannot
//! lead outside. The tree is built under a hidden name and renamed when it is complete and durable,
//! so the final directory is never partial.

use std::{
    collections::BTreeSet,
    ffi::OsStr,
    fs::{self, Permissions},
    io::{self, Read},
    os::unix::{ffi::OsStrExt as _, fs::PermissionsExt as _},
    path::{Path, PathBuf},
};

use fleet_images::{
    Entry,
    layer::{self, Root},
};
use fleet_local::config::sync_directory;
use tar::EntryType;

use super::{
    Error, Limits, Totals,
    name::Name,
    stream::Body,
    times,
    walk::{Kind, walk},
};

/// The prefix of the name of an unfinished tree.
const UNFINISHED_PREFIX: &str = ".unpacking-";

const DIRECTORY_MODE: u32 = 0o755;
const FILE_MODE: u32 = 0o644;
const EXECUTABLE_MODE: u32 = 0o755;

/// Unpacks `reader` into the new directory `dir`. Its parent must exist.
///
/// Everything belongs to the user of this process. Executables and directories have mode 0755,
/// other files 0644. An error leaves no partial tree behind.
pub fn unpack(reader: impl Read, dir: &Path, limits: &Limits) -> Result<Totals, Error> {
    unpack_dated(reader, dir, limits, None)
}

/// Like [`unpack`]. If all files of the archive have the same modification time, they get `date`
/// instead, in seconds since 1970. Such a time only makes an archive reproducible, and a cache that
/// compares it would miss a change.
pub fn unpack_dated(
    reader: impl Read,
    dir: &Path,
    limits: &Limits,
    date: Option<u64>,
) -> Result<Totals, Error> {
    if fs::symlink_metadata(dir).is_ok() {
        return Err(Error::Exists {
            path: dir.to_owned(),
        });
    }
    let failed = |action| move |source| write_error(action, &dir.display().to_string(), source);
    let unfinished = tempfile::Builder::new()
        .prefix(UNFINISHED_PREFIX)
        // Other users must not access the tree before it is complete.
        .permissions(Permissions::from_mode(0o700))
        .tempdir_in(parent(dir))
        .map_err(failed("create"))?;
    let root = Root::open(unfinished.path()).map_err(failed("open"))?;
    let mut file_times = BTreeSet::new();
    let totals = walk(reader, limits, |name, kind, body| {
        if let Kind::File { modified, .. } = kind {
            file_times.insert(*modified);
        }
        write(&root, name, kind, body)
    })?;
    if let Some(date) = date
        && file_times.len() <= 1
    {
        times::set_below(unfinished.path(), date).map_err(failed("set the times in"))?;
    }
    sync(&root).map_err(failed("sync"))?;
    match fs::rename(unfinished.path(), dir) {
        Ok(()) => {}
        Err(error) if fs::symlink_metadata(dir).is_ok() => {
            tracing::debug!(%error, "another process unpacked the same archive");
            return Err(Error::Exists {
                path: dir.to_owned(),
            });
        }
        Err(error) => return Err(failed("rename")(error)),
    }
    drop(unfinished.keep());
    sync_directory(parent(dir)).map_err(failed("sync"))?;
    Ok(totals)
}

/// Removes the unfinished trees of killed processes from `parent`. Must not run during an unpack.
pub fn remove_leftovers(parent: &Path) -> io::Result<()> {
    for entry in fs::read_dir(parent)? {
        let entry = entry?;
        if entry
            .file_name()
            .as_bytes()
            .starts_with(UNFINISHED_PREFIX.as_bytes())
        {
            fs::remove_dir_all(entry.path())?;
        }
    }
    Ok(())
}

fn parent(dir: &Path) -> &Path {
    match dir.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

/// Makes the tree durable, with one `syncfs` instead of one `fsync` per file. Otherwise the rename
/// could survive a power failure without the content.
fn sync(root: &Root<'_>) -> io::Result<()> {
    let mode = Permissions::from_mode(DIRECTORY_MODE);
    root.file.set_permissions(mode)?;
    Ok(rustix::fs::syncfs(&root.file)?)
}

fn write(
    root: &Root<'_>,
    name: &Name,
    kind: &Kind<'_>,
    body: &mut Body<'_, '_>,
) -> Result<(), Error> {
    let (entry_type, mode, target): (_, _, &[u8]) = match kind {
        Kind::Directory => (EntryType::Directory, DIRECTORY_MODE, b""),
        Kind::File { executable, .. } if *executable => (EntryType::Regular, EXECUTABLE_MODE, b""),
        Kind::File { .. } => (EntryType::Regular, FILE_MODE, b""),
        Kind::Symlink(target) => (EntryType::Symlink, FILE_MODE, *target),
        Kind::HardLink(target) => (EntryType::Link, FILE_MODE, target.bytes()),
    };
    let mut entry = Entry::new(entry_type, path(name.bytes()), mode);
    entry.link = path(target);
    entry.size = body.remaining();
    if let Kind::File { modified, .. } = kind {
        entry.mtime = times::timestamps(*modified).last_modification;
    }
    layer::write(root, &entry, body).map_err(|error| {
        let error = match error.downcast() {
            Ok(no_space) => return Error::ReservedSpace(no_space),
            Err(error) => error,
        };
        // Reading the content fails with an error of the archive.
        error
            .downcast()
            .unwrap_or_else(|error| write_error("write", &name.printable(), error))
    })
}

fn path(bytes: &[u8]) -> PathBuf {
    OsStr::from_bytes(bytes).into()
}

fn write_error(action: &'static str, entry: &str, source: io::Error) -> Error {
    let entry = entry.to_owned();
    match source.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            Error::NoSpace { entry, source }
        }
        _ => Error::Write {
            action,
            entry,
            source,
        },
    }
}
