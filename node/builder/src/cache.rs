//! The cache directory: one entry for each app or environment that is built, and one for each image that is
//! pulled.
//!
//! An entry is a directory that is removed as a whole. Its modification time is its last use.
//! Jobs run side by side, so an entry may be used or removed only with its lock.

use std::cell::RefCell;
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use fleet_images::space;

use crate::error::{Error, WithPath as _};
use crate::log;

const MAX_IDLE: Duration = Duration::from_hours(14 * 24);
/// The extension of an entry that is being removed.
const TRASH: &str = "trash";

/// The cache directory, opened for one job.
pub(crate) struct Cache {
    path: PathBuf,
    /// The lock of the job's entry.
    lock: RefCell<Option<File>>,
}

/// Removes the secrets of killed builds, idle entries, and the least recently used ones while the
/// disk is nearly full. Skips the entries that jobs use. Jobs also prune when they start.
pub fn prune(cache: &Path) -> io::Result<()> {
    if !cache.try_exists()? {
        return Ok(());
    }
    prune_unused(cache)
}

impl Cache {
    pub(crate) fn open(path: &Path) -> Result<Self, Error> {
        create_private(path).with_path(path)?;
        Ok(Self {
            path: path.to_owned(),
            lock: RefCell::default(),
        })
    }

    /// Locks an entry for the rest of the job, prunes the others, and creates the entry or marks it
    /// as used. If the disk is still full after pruning, the entry is emptied. `kind` and a hash of
    /// `key` form its name. A job can have only one entry.
    pub(crate) fn entry(&self, kind: &str, key: &str) -> Result<PathBuf, Error> {
        let entry = self.path.join(format!("{kind}-{:.16}", crate::sha256(key)));
        let lock = lock_file(&self.path, &entry).with_path(&entry)?;
        if !is_acquired(lock.try_lock()).with_path(&entry)? {
            log("Waiting for another build that uses the same cache");
            lock.lock().with_path(&entry)?;
        }
        self.lock.replace(Some(lock));
        remove_secrets(&entry).with_path(&entry)?;
        remove(&entry.with_extension(TRASH)).with_path(&entry)?;
        prune_unused(&self.path).with_path(&self.path)?;
        if space::ensure(&self.path, 0).is_err() {
            discard(&entry).with_path(&entry)?;
            space::ensure(&self.path, 0)?;
        }
        fs::create_dir_all(&entry).with_path(&entry)?;
        let directory = File::open(&entry).with_path(&entry)?;
        directory
            .set_modified(SystemTime::now())
            .with_path(&entry)?;
        Ok(entry)
    }

    /// Locks an entry until the file is dropped. Returns `None` if a job uses it, also this one.
    /// `entry` can be below another mount of the cache, as in the sandbox of a build.
    pub(crate) fn lock_unused(&self, entry: &Path) -> Result<Option<File>, Error> {
        lock_unused(&self.path, entry).with_path(entry)
    }
}

fn lock_unused(cache: &Path, entry: &Path) -> io::Result<Option<File>> {
    let lock = lock_file(cache, entry)?;
    Ok(is_acquired(lock.try_lock())?.then_some(lock))
}

/// Opens the lock of an entry and its trash. A lock file cannot be removed safely, so entries whose
/// hashes end in the same three digits share one, which bounds their number.
fn lock_file(cache: &Path, entry: &Path) -> io::Result<File> {
    let directory = cache.with_extension("locks");
    create_private(&directory)?;
    let stem = entry.file_stem().unwrap_or_default().to_string_lossy();
    File::create(directory.join(String::from_iter(stem.chars().rev().take(3))))
}

fn is_acquired(attempt: Result<(), TryLockError>) -> io::Result<bool> {
    match attempt {
        Ok(()) => Ok(true),
        Err(TryLockError::WouldBlock) => Ok(false),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

fn create_private(directory: &Path) -> io::Result<()> {
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory)
}

fn prune_unused(cache: &Path) -> io::Result<()> {
    let is_trash = |path: &Path| path.extension().is_some_and(|end| end == TRASH);
    // `None` if another job has removed the entry meanwhile.
    let last_used = |path: &Path| path.metadata().and_then(|entry| entry.modified()).ok();
    let is_nearly_full = space::measure(cache)?.is_nearly_full();
    let mut entries = Vec::from_iter(list(cache)?);
    entries.sort_by_cached_key(|path| (!is_trash(path), last_used(path)));
    for path in entries {
        let Some(_lock) = lock_unused(cache, &path)? else {
            continue;
        };
        let idle = last_used(&path).and_then(|time| time.elapsed().ok()) > Some(MAX_IDLE);
        if is_trash(&path) {
            remove(&path)?;
        } else if idle || is_nearly_full && !space::measure(cache)?.has_room() {
            discard(&path)?;
        } else {
            remove_secrets(&path)?;
        }
    }
    Ok(())
}

/// Removes the copies of secrets that a killed build left in an entry of the cache.
fn remove_secrets(entry: &Path) -> io::Result<()> {
    // `root` is Buildah's storage directory.
    let containers = entry.join("root/overlay-containers");
    if !containers.is_dir() {
        return Ok(());
    }
    list(&containers)?
        .iter()
        .filter(|path| path.is_dir())
        .try_for_each(|path| remove(&path.join("userdata/secrets")))
}

/// Removes an entry. It is renamed first, so that a killed job leaves no partial entry.
pub(crate) fn discard(entry: &Path) -> io::Result<()> {
    let trash = entry.with_extension(TRASH);
    remove(&trash)?;
    if entry.exists() {
        fs::rename(entry, &trash)?;
    }
    remove(&trash)
}

/// Removes a file or a directory tree, if it exists.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    match path.symlink_metadata() {
        Ok(metadata) if metadata.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

/// The paths in a directory, sorted.
pub(crate) fn list(directory: &Path) -> io::Result<std::collections::BTreeSet<PathBuf>> {
    fs::read_dir(directory)?
        .map(|entry| Ok(entry?.path()))
        .collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn jobs_hold_separate_entries_and_only_an_unused_one_is_pruned() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("cache");
        let [shop, blog] = ["shop", "blog"].map(|app| {
            let cache = Cache::open(&path).unwrap();
            let entry = cache.entry("build", app).unwrap();
            let idle_since = SystemTime::UNIX_EPOCH;
            File::open(&entry)
                .unwrap()
                .set_modified(idle_since)
                .unwrap();
            (cache, entry)
        });
        drop(blog.0);
        prune(&path).unwrap();
        assert_eq!(Vec::from_iter(list(&path).unwrap()), [shop.1]);
    }
}
