//! The directory of all logs on a node, with one directory per environment.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use crate::LogName;

#[derive(Clone, Debug)]
pub struct Store {
    pub(crate) root: PathBuf,
}

impl Store {
    /// The store in the node's `logs` directory. It is created by the first write.
    #[must_use]
    pub fn new(logs_dir: &Path) -> Self {
        Self {
            root: logs_dir.join("apps"),
        }
    }

    #[must_use]
    pub fn root(&self) -> &Path {
        &self.root
    }

    pub(crate) fn dir(&self, name: &LogName) -> PathBuf {
        self.root.join(name.as_str())
    }

    pub(crate) fn create(&self, name: &LogName) -> io::Result<PathBuf> {
        let dir = self.dir(name);
        create_dir(&self.root)?;
        create_dir(&dir)?;
        Ok(dir)
    }

    pub(crate) fn names(&self) -> io::Result<Vec<LogName>> {
        let mut names = Vec::new();
        for entry in if_exists(fs::read_dir(&self.root))?.into_iter().flatten() {
            names.extend(entry?.file_name().to_str().and_then(LogName::parse));
        }
        Ok(names)
    }
}

/// Turns `NotFound` into `None`, because retention can delete any file at any time.
pub(crate) fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

pub(crate) fn create_dir(dir: &Path) -> io::Result<()> {
    match fs::create_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        created => created.and_then(|()| sync_parent(dir)),
    }
}

pub(crate) fn write_durably(temporary: &Path, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::create(temporary)?;
    file.write_all(bytes)
        .and_then(|()| file.sync_data())
        .and_then(|()| fs::rename(temporary, path))
        .inspect_err(|_| drop(fs::remove_file(temporary)))?;
    sync_parent(path)
}

pub(crate) fn sync_parent(path: &Path) -> io::Result<()> {
    path.parent()
        .map_or(Ok(()), |dir| File::open(dir)?.sync_all())
}
