//! Checks for free disk space. Artefacts and images share a file system with the Raft log, so they
//! must leave a reserve free: 10 % of the file system, at most 2 GiB.

use std::{io, path::Path};

use fleet_storage::Disk;
use rustix::fs::{StatVfs, statvfs};

pub use crate::Error;

const MAX_RESERVED_INODES: u64 = 10_000;

/// Measures the file system that contains `path`. Blocks reserved for root do not count as free.
pub fn measure(path: &Path) -> io::Result<Disk> {
    Ok(from_stat(&statvfs(path)?))
}

fn from_stat(stat: &StatVfs) -> Disk {
    Disk {
        total_bytes: stat.f_blocks.saturating_mul(stat.f_frsize),
        free_bytes: stat.f_bavail.saturating_mul(stat.f_frsize),
    }
}

/// Fails if writing `needed` bytes at `path` would use the reserve, or if few inodes are left.
pub fn ensure(path: &Path, needed: u64) -> Result<(), Error> {
    let shown = path.display();
    let stat = statvfs(path)
        .map_err(|error| Error::io(format!("measure the free space of {shown}"), error))?;
    let space = from_stat(&stat);
    // A file system without a limit reports a size of zero.
    if space.total_bytes > 0 && space.free_bytes < needed.saturating_add(space.reserve()) {
        return Err(Error::DiskFull(format!(
            "{shown} has {} MiB free of {} MiB, but {} MiB are needed and {} MiB must stay free",
            space.free_bytes >> 20,
            space.total_bytes >> 20,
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
