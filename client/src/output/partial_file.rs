//! A file that is written under a temporary name, and gets its final name only when it is complete
//! and synced.

use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use tempfile::{Builder, TempPath};

use crate::failure::{Failure, Result};

/// Dropping it before [`PartialFile::publish`] removes the temporary file, and leaves an existing
/// file with the final name unchanged.
pub(crate) struct PartialFile {
    file: File,
    path: PathBuf,
    /// `None` for a device or a pipe, which is written directly.
    temporary: Option<TempPath>,
}

impl PartialFile {
    /// Creates the file with mode 0600, because dumps and backups contain secrets.
    pub(crate) fn create(path: &Path) -> Result<Self> {
        let Some(name) = path.file_name() else {
            return Err(Failure::usage(format!(
                "{} is not a file name",
                path.display()
            )));
        };
        // The target of a link is replaced, not the link, which may be /dev/stdout.
        let target = path.canonicalize().unwrap_or_else(|_| path.to_owned());
        let mut options = File::options();
        options.write(true).mode(0o600);
        let mut create = || -> io::Result<_> {
            if path.metadata().is_ok_and(|found| !found.is_file()) {
                return Ok((options.open(path)?, None));
            }
            // Unlike `tempfile_in`, this does not add the random name to an error.
            let open = |temporary: &Path| options.create_new(true).open(temporary);
            let directory = target.with_file_name("");
            let created = Builder::new()
                .prefix(name)
                .suffix(".tmp")
                .make_in(directory, open)?;
            let (file, temporary) = created.into_parts();
            Ok((file, Some(temporary)))
        };
        let (file, temporary) = create().map_err(|error| Failure::unwritable(path, &error))?;
        Ok(Self {
            file,
            path: target,
            temporary,
        })
    }

    /// Returns a handle that appends to the file.
    pub(crate) fn writer(&self) -> Result<File> {
        self.file.try_clone().map_err(|error| self.error(&error))
    }

    /// Syncs the file and renames it to its final name.
    pub(crate) fn publish(mut self) -> Result {
        let Some(temporary) = self.temporary.take() else {
            return Ok(());
        };
        let publish = || {
            self.file.sync_all()?;
            temporary.persist(&self.path)?;
            self.path
                .parent()
                .map_or(Ok(()), |parent| File::open(parent)?.sync_all())
        };
        publish().map_err(|error| self.error(&error))
    }

    pub(crate) fn error(&self, error: &io::Error) -> Failure {
        Failure::unwritable(&self.path, error)
    }
}
