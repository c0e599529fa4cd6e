//! Locates the executable of the agent (this process), and compares it with those of other
//! processes.

use anyhow::Context as _;
use std::{
    fs::File,
    io::{self, BufRead as _, BufReader, Read as _},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

/// Returns the path of this binary, which stays valid after an upgrade has replaced the file.
pub(super) fn path() -> anyhow::Result<PathBuf> {
    let exe = std::env::current_exe().context("failed finding the path of this binary")?;
    Ok(strip_deleted_suffix(exe))
}

/// Removes what the kernel appends to the path of a program whose file was replaced.
pub(super) fn strip_deleted_suffix(exe: PathBuf) -> PathBuf {
    let text = exe.to_string_lossy();
    let original = text.strip_suffix(" (deleted)").map(PathBuf::from);
    original.unwrap_or(exe)
}

/// Whether the executable of a process differs from the agent's. It compares the contents, because
/// two builds can have the same version. False if the process has exited or cannot be inspected.
pub(super) async fn runs_other_build(pid: Option<u32>) -> bool {
    let Some(pid) = pid else { return false };
    // This link leads to the running file even after it was replaced on disk.
    differs_from_running(format!("/proc/{pid}/exe").into()).await
}

/// Whether a file differs from the agent's executable. False if it cannot be read.
pub(super) async fn differs_from_running(file: PathBuf) -> bool {
    let compare = move || same_content("/proc/self/exe", file);
    matches!(tokio::task::spawn_blocking(compare).await, Ok(Ok(false)))
}

fn same_content(a: impl AsRef<Path>, b: impl AsRef<Path>) -> io::Result<bool> {
    let (a, mut b) = (File::open(a)?, File::open(b)?);
    let (stat_a, stat_b) = (a.metadata()?, b.metadata()?);
    if (stat_a.dev(), stat_a.ino()) == (stat_b.dev(), stat_b.ino()) {
        return Ok(true);
    }
    if stat_a.len() != stat_b.len() {
        return Ok(false);
    }
    let mut a = BufReader::new(a);
    let mut buffer = vec![0; a.capacity()];
    while let length @ 1.. = a.fill_buf()?.len() {
        b.read_exact(&mut buffer[..length])?;
        if *a.buffer() != buffer[..length] {
            return Ok(false);
        }
        a.consume(length);
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn executables_are_compared_to_the_last_byte() {
        let dir = tempfile::tempdir().unwrap();
        let file = |name: &str, end: &str| {
            let path = dir.path().join(name);
            std::fs::write(&path, "x".repeat(100_000) + end).unwrap();
            path
        };
        let running = file("running", "a");
        assert!(same_content(&running, &running).unwrap());
        assert!(same_content(&running, file("copy", "a")).unwrap());
        assert!(!same_content(&running, file("changed", "b")).unwrap());
        assert!(!same_content(&running, file("longer", "ab")).unwrap());
    }
}
