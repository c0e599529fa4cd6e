//! The cache directory: one entry for each app that is built, and one for each unfinished pull. A
//! job is one build or pull.
//!
//! An entry is a directory that is removed as a whole. Its modification time is its last use.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use fleet_images::space;

use crate::error::{Error, WithPath as _};

const MAX_IDLE: Duration = Duration::from_hours(14 * 24);
/// Pruning starts when the disk is more than `HIGH_USAGE` percent full, and stops at `LOW_USAGE`.
const HIGH_USAGE: u64 = 85;
const LOW_USAGE: u64 = 80;
const TRASH: &str = "trash";

/// The cache directory, locked for one job.
pub(crate) struct Cache {
    path: PathBuf,
    _lock: File,
}

/// Removes the secrets of killed builds, idle entries, and the least recently used ones while the
/// disk is nearly full. Does nothing while a job runs; jobs prune when they start.
pub fn prune(cache: &Path) -> io::Result<()> {
    let lock = match File::open(cache) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        other => other?,
    };
    match lock.try_lock() {
        Ok(()) => prune_except(cache, None),
        Err(TryLockError::WouldBlock) => Ok(()),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

impl Cache {
    pub(crate) fn open(path: &Path) -> Result<Self, Error> {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(path)
            .with_path(path)?;
        let lock = File::open(path).with_path(path)?;
        lock.lock().with_path(path)?;
        Ok(Self {
            path: path.to_owned(),
            _lock: lock,
        })
    }

    /// Prunes the cache, then creates an entry or marks it as used. If the disk is still full after
    /// pruning, the entry is emptied. `kind` and a hash of `key` form its name.
    pub(crate) fn entry(&self, kind: &str, key: &str) -> Result<PathBuf, Error> {
        let entry = self.path.join(format!("{kind}-{:.16}", crate::sha256(key)));
        prune_except(&self.path, Some(&entry)).with_path(&self.path)?;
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
}

fn prune_except(cache: &Path, keep: Option<&Path>) -> io::Result<()> {
    let usage_above = |percent| {
        space::measure(cache).map(|disk| disk.free_bytes < disk.total_bytes / 100 * (100 - percent))
    };
    remove(&cache.join(TRASH))?;
    let is_nearly_full = usage_above(HIGH_USAGE)?;
    let mut entries = Vec::new();
    for path in list(cache)? {
        remove_secrets(&path)?;
        entries.push((path.metadata()?.modified()?, path));
    }
    entries.sort();
    for (last_used, path) in entries {
        let idle = last_used.elapsed().is_ok_and(|idle| idle > MAX_IDLE);
        if keep != Some(&path) && (idle || is_nearly_full && usage_above(LOW_USAGE)?) {
            discard(&path)?;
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
    let trash = entry.with_file_name(TRASH);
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
