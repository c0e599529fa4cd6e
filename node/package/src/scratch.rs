//! Temporary files that nobody else can read and that are gone afterwards.

use std::fs::{self, DirBuilder, File};
use std::io::Write as _;
use std::mem::ManuallyDrop;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use crate::error::Error;

/// A private temporary file, gone when dropped and however else this process ends: ^C drops
/// nothing.
#[derive(Debug)]
pub struct Scratch {
    path: PathBuf,
    /// What `path` leads to once the file has no name.
    _open: File,
}

impl Scratch {
    pub fn create() -> Result<(Self, File), Error> {
        let named = fresh(".tar");
        let file = private(&named)?;
        let open = file.try_clone().map_err(|error| unmade(&named, &error))?;
        let nameless = PathBuf::from(format!("/dev/fd/{}", open.as_raw_fd()));
        // Where open files cannot be found by their number, it keeps its name.
        let path = if nameless.exists() && fs::remove_file(&named).is_ok() {
            nameless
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
        // Does nothing to a file without a name, which ends with its descriptor.
        let _ = fs::remove_file(&self.path);
    }
}

/// A private temporary directory, removed with all that is in it when dropped: also what editors
/// put beside the file they were given.
#[derive(Debug)]
pub struct ScratchDirectory {
    path: PathBuf,
}

impl ScratchDirectory {
    pub fn create() -> Result<Self, Error> {
        let path = fresh("");
        let made = DirBuilder::new().mode(0o700).create(&path);
        made.map_err(|error| unmade(&path, &error))?;
        Ok(Self { path })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Leaves it there, for what is in it is still wanted.
    pub fn keep(self) {
        let _ = ManuallyDrop::new(self);
    }

    /// Writes a file that only this user can read.
    pub fn write(path: &Path, text: &str) -> Result<(), Error> {
        private(path)?
            .write_all(text.as_bytes())
            .map_err(|error| unmade(path, &error))
    }
}

impl Drop for ScratchDirectory {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.path);
    }
}

fn fresh(ending: &str) -> PathBuf {
    let name = format!("fleet-{:032x}{ending}", rand::random::<u128>());
    std::env::temp_dir().join(name)
}

fn private(path: &Path) -> Result<File, Error> {
    File::options()
        .read(true)
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)
        .map_err(|error| unmade(path, &error))
}

fn unmade(path: &Path, error: &std::io::Error) -> Error {
    Error::failed(format!("cannot make {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interrupted_command_leaves_no_file() {
        let (scratch, _) = Scratch::create().unwrap();
        let name = fs::read_link(scratch.path()).unwrap();
        assert!(name.to_string_lossy().ends_with(" (deleted)"), "{name:?}");
    }
}
