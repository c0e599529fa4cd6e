//! File operations that the supervisor and the worker share.

use std::{fs::DirBuilder, io, os::unix::fs::DirBuilderExt as _, path::Path};

/// Creates a directory and its missing parents with mode 0700. Existing ones keep their mode.
pub fn create_private_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Returns `None` if the operation failed because its file does not exist.
pub fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Treats a change to something that does not exist, such as its removal, as a success.
pub fn ignore_absent(result: io::Result<()>) -> io::Result<()> {
    if_exists(result).map(drop)
}
