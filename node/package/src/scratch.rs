//! Private temporary files and directories.

use std::fs::{self, DirBuilder, File};
use std::io::Write as _;
use std::mem::ManuallyDrop;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use crate::error::Error;

/// A private temporary file. It is unlinked at once, so it also disappears when the process is
/// interrupted and runs no destructors.
#[derive(Debug)]
pub struct Scratch {
    path: PathBuf,
    /// Keeps the unlinked file open, so that `path` in `/dev/fd` stays valid.
    _open: File,
}

impl Scratch {
    pub fn create() -> Result<(Self, File), Error> {
        let named = unique_path(".tar");
        let file = create_private(&named)?;
        let open = file
            .try_clone()
            .map_err(|error| create_error(&named, &error))?;
        let unlinked = PathBuf::from(format!("/dev/fd/{}", open.as_raw_fd()));
        // Without `/dev/fd`, the file keeps its name.
        let path = if unlinked.exists() && fs::remove_file(&named).is_ok() {
            unlinked
        } else {
            named
        };
        Ok((Self { path, _open: open }, file))
    }

    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // Needed only if the file kept its name. An unlinked file is freed with its descriptor.
        let _ = fs::remove_file(&self.path);
    }
}

/// A private temporary directory. Dropping it removes all its contents, including the swap files of
/// editors.
#[derive(Debug)]
pub struct ScratchDirectory {
    path: PathBuf,
}

impl ScratchDirectory {
    pub fn create() -> Result<Self, Error> {
        let path = unique_path("");
        let created = DirBuilder::new().mode(0o700).create(&path);
        created.map_err(|error| create_error(&path, &error))?;
        Ok(Self { path })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Keeps the directory instead of removing it.
    pub fn keep(self) {
        let _ = ManuallyDrop::new(self);
    }

    /// Writes a file that only this user can read.
    pub fn write(path: &Path, text: &str) -> Result<(), Error> {
        create_private(path)?
            .write_all(text.as_bytes())
            .map_err(|error| create_error(path, &error))
    }
}

impl Drop for ScratchDirectory {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.path);
    }
}

fn unique_path(suffix: &str) -> PathBuf {
    let name = format!("fleet-{:032x}{suffix}", rand::random::<u128>());
    std::env::temp_dir().join(name)
}

fn create_private(path: &Path) -> Result<File, Error> {
    File::options()
        .read(true)
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)
        .map_err(|error| create_error(path, &error))
}

fn create_error(path: &Path, error: &std::io::Error) -> Error {
    Error::failed(format!("cannot create {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scratch_file_is_unlinked_at_once() {
        let (scratch, _) = Scratch::create().unwrap();
        let name = fs::read_link(scratch.path()).unwrap();
        assert!(name.to_string_lossy().ends_with(" (deleted)"), "{name:?}");
    }
}
