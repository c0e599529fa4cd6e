//! Keeps emergency disk space in the file `run/ballast`. The space is released when another program
//! fills the disk, so that the node can still restart its processes, commit Raft entries and report
//! the problem.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::MetadataExt as _,
    path::Path,
    time::Duration,
};

use fleet_images::space;
use fleet_local::config::Paths;
use rustix::fs::{FallocateFlags, fallocate};

/// More than the 75 MiB that RocksDB preallocates for a new write-ahead log and `MANIFEST` file.
const MAX_BYTES: u64 = 128 << 20;

const INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn maintain(paths: Paths) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        let paths = paths.clone();
        let _ = tokio::task::spawn_blocking(move || adjust(&paths)).await;
    }
}

/// Allocates or releases the emergency space, depending on the free space.
pub(super) fn adjust(paths: &Paths) {
    if let Err(error) = try_adjust(paths) {
        // Expected on file systems without fallocate. The node works without the file.
        tracing::debug!(%error, "could not adjust the ballast file");
    }
}

fn try_adjust(paths: &Paths) -> io::Result<()> {
    let (path, space) = (paths.emergency_space(), space::measure(&paths.run_dir())?);
    // Uploads are refused when less than `space.reserve()` bytes are free. The file is smaller than
    // that reserve, so uploads cannot use the released space.
    let size = (space.reserve() / 2).min(MAX_BYTES);
    let allocated = fs::metadata(&path).map_or(0, |file| file.blocks() * 512);
    if allocated > 0 && space.free_bytes < size / 4 {
        fs::remove_file(&path)?;
        tracing::warn!(bytes = allocated, "disk is full; released the ballast file");
    } else if allocated < size && space.free_bytes >= space.reserve() + 2 * size {
        allocate(&path, size)?;
    }
    Ok(())
}

/// The file's length stays zero, so copies of the data directory do not grow.
fn allocate(path: &Path, size: u64) -> io::Result<()> {
    let file = File::options().create(true).append(true).open(path)?;
    Ok(fallocate(file, FallocateFlags::KEEP_SIZE, 0, size)?)
}
