//! The disk reserve. Images share a file system with cluster state and logs and must not fill it.

use std::{io, path::Path};

use rustix::fs::{StatVfs, statvfs};

pub use crate::Error;

const MAX_RESERVED_BYTES: u64 = 2 << 30;
const MAX_RESERVED_INODES: u64 = 10_000;

/// The size of a file system, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    pub total: u64,
    /// Excludes blocks that the file system reserves for root.
    pub available: u64,
}

impl Space {
    /// Measures the file system that contains `path`.
    pub fn of(path: &Path) -> io::Result<Self> {
        Ok(Self::from_stat(&statvfs(path)?))
    }

    /// The bytes that must stay free: 10 % of the file system, at most 2 GiB.
    #[must_use]
    pub fn reserve(&self) -> u64 {
        (self.total / 10).min(MAX_RESERVED_BYTES)
    }

    fn from_stat(stat: &StatVfs) -> Self {
        Self {
            total: stat.f_blocks.saturating_mul(stat.f_frsize),
            available: stat.f_bavail.saturating_mul(stat.f_frsize),
        }
    }
}

/// Fails if writing `needed` bytes at `path` would use the reserve, or if few inodes are left.
pub fn ensure(path: &Path, needed: u64) -> Result<(), Error> {
    let shown = path.display();
    let stat = statvfs(path)
        .map_err(|error| Error::io(format!("measure the free space of {shown}"), error))?;
    let space = Space::from_stat(&stat);
    // A file system without a limit reports a size of zero.
    if space.total > 0 && space.available < needed.saturating_add(space.reserve()) {
        return Err(Error::DiskFull(format!(
            "{shown} has {} MiB free of {} MiB, but {} MiB are needed and {} MiB must stay free",
            space.available >> 20,
            space.total >> 20,
            needed.div_ceil(1 << 20),
            space.reserve().div_ceil(1 << 20),
        )));
    }
    if stat.f_favail < (stat.f_files / 10).min(MAX_RESERVED_INODES) {
        return Err(Error::DiskFull(format!(
            "{shown} has only {} of {} inodes free",
            stat.f_favail, stat.f_files
        )));
    }
    Ok(())
}
