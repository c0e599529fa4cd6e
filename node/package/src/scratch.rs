//! Private temporary files and directories.

use std::fs::{File, Permissions};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use tempfile::{Builder, TempDir, TempPath};

use crate::error::Error;

const PREFIX: &str = "fleet-";

/// A private temporary file. It is unlinked at once, so it also disappears when the process is
/// interrupted and runs no destructors.
#[derive(Debug)]
pub struct Scratch {
    /// Without `/dev/fd`, the file keeps its name.
    named: Option<TempPath>,
    in_dev_fd: PathBuf,
    /// Keeps the unlinked file open, so that its path in `/dev/fd` stays valid.
    _open: File,
}

impl Scratch {
    pub fn create() -> Result<(Self, File), Error> {
        let created = Builder::new().prefix(PREFIX).suffix(".tar").tempfile();
        let (file, named) = created.map_err(|error| create_error(&error))?.into_parts();
        let open = file.try_clone().map_err(|error| create_error(&error))?;
        let in_dev_fd = PathBuf::from(format!("/dev/fd/{}", open.as_raw_fd()));
        let scratch = Self {
            named: (!in_dev_fd.exists()).then_some(named),
            in_dev_fd,
            _open: open,
        };
        Ok((scratch, file))
    }

    pub fn path(&self) -> &Path {
        self.named.as_deref().unwrap_or(&self.in_dev_fd)
    }
}

/// Creates a temporary directory that only this user can enter.
pub fn scratch_directory() -> Result<TempDir, Error> {
    let private = Permissions::from_mode(0o700);
    let created = Builder::new().prefix(PREFIX).permissions(private).tempdir();
    created.map_err(|error| create_error(&error))
}

fn create_error(error: &io::Error) -> Error {
    Error::failed(format!("cannot create a temporary file: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scratch_file_is_unlinked_at_once() {
        let (scratch, _) = Scratch::create().unwrap();
        let name = std::fs::read_link(scratch.path()).unwrap();
        assert!(name.to_string_lossy().ends_with(" (deleted)"), "{name:?}");
    }
}
