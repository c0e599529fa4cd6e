//! Detects that a data directory was copied or moved.
//!
//! Two processes with one identity would vote twice in Raft and receive each other's calls, so a
//! copy must not start. The directory records the machine id and its own inode. After `cp`,
//! `rsync`, unpacking an archive or moving the disk to another machine, one of the two differs. A
//! clone of a whole machine differs in neither, and the other nodes detect it instead.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::{Identity, IdentityError, Paths, write_atomic};

/// The machine and the inode of a data directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DataDirLocation {
    /// The content of `/etc/machine-id`. It is empty if the file is missing, and then matches every
    /// machine.
    machine: String,
    /// The inode of the data directory. It survives restarts, but not copies.
    directory: u64,
}

#[derive(Debug, thiserror::Error)]
pub enum LocationError {
    #[error("could not use {path}")]
    Io { path: PathBuf, source: io::Error },
    #[error("{path} is not a valid location file")]
    Parse {
        path: PathBuf,
        source: Box<toml::de::Error>,
    },
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error("there is no node in {}", .0.display())]
    Empty(PathBuf),
    #[error(
        "{} was copied or moved here: it belongs to node {node} ({name}) of cluster {cluster}, which ran \
         {from}. Two machines with one identity must never run. To make this a new node: use an \
         empty data directory, then fleet node join. If the original is permanently gone: fleetd \
         moved --data-dir {}, and start again", root.display(), root.display()
    )]
    Elsewhere {
        root: PathBuf,
        node: u64,
        name: String,
        cluster: String,
        from: &'static str,
    },
}

impl DataDirLocation {
    /// Checks that the data directory is at its recorded location. A directory without a node's
    /// identity passes. If no location is recorded, this records the current one.
    ///
    /// # Errors
    /// [`LocationError::Elsewhere`] for a copy.
    pub fn check(paths: &Paths) -> Result<(), LocationError> {
        let Some(identity) = Identity::read(paths)? else {
            return Ok(());
        };
        let Some(recorded) = Self::recorded(&paths.location())? else {
            return Self::record(paths);
        };
        match recorded.differs(&Self::current(paths.root())?) {
            None => Ok(()),
            Some(from) => Err(LocationError::Elsewhere {
                root: paths.root().to_owned(),
                node: identity.node_id,
                name: identity.name,
                cluster: identity.cluster_id,
                from,
            }),
        }
    }

    /// Records the current location. Call it before the directory gets an identity.
    pub fn record(paths: &Paths) -> Result<(), LocationError> {
        Self::current(paths.root())?.write(&paths.location())
    }

    /// Records the current location after an operator has confirmed the move. Returns the identity
    /// of the node.
    pub fn accept_move(paths: &Paths) -> Result<Identity, LocationError> {
        let empty = || LocationError::Empty(paths.root().to_owned());
        let identity = Identity::read(paths)?.ok_or_else(empty)?;
        Self::record(paths)?;
        Ok(identity)
    }

    fn current(root: &Path) -> Result<Self, LocationError> {
        let metadata = std::fs::metadata(root).map_err(failed(root))?;
        let machine = std::fs::read_to_string("/etc/machine-id").unwrap_or_default();
        Ok(Self {
            machine: machine.trim().to_owned(),
            directory: metadata.ino(),
        })
    }

    fn recorded(path: &Path) -> Result<Option<Self>, LocationError> {
        let text = match std::fs::read_to_string(path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(failed(path)(error)),
        };
        let recorded = toml::from_str(&text).map_err(|source| LocationError::Parse {
            path: path.to_owned(),
            source: Box::new(source),
        })?;
        Ok(Some(recorded))
    }

    fn write(&self, path: &Path) -> Result<(), LocationError> {
        // Serialising a string and a number cannot fail.
        let text = toml::to_string(self).unwrap_or_default();
        write_atomic(path, text.as_bytes(), 0o600).map_err(failed(path))
    }

    /// Describes the recorded location if it differs from `here`.
    fn differs(&self, here: &Self) -> Option<&'static str> {
        let known = !self.machine.is_empty() && !here.machine.is_empty();
        if known && self.machine != here.machine {
            Some("on another machine")
        } else if self.directory != here.directory {
            Some("in another directory")
        } else {
            None
        }
    }
}

fn failed(path: &Path) -> impl FnOnce(io::Error) -> LocationError {
    let path = path.to_owned();
    move |source| LocationError::Io { path, source }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn location(machine: &str, directory: u64) -> DataDirLocation {
        DataDirLocation {
            machine: machine.to_owned(),
            directory,
        }
    }

    #[test]
    fn a_copy_and_a_moved_disk_are_detected() {
        let recorded = location("m1", 7);
        assert_eq!(recorded.differs(&location("m1", 7)), None);
        assert_eq!(
            recorded.differs(&location("m1", 8)),
            Some("in another directory")
        );
        assert_eq!(
            recorded.differs(&location("m2", 7)),
            Some("on another machine")
        );
        assert_eq!(recorded.differs(&location("", 7)), None);
        assert_eq!(location("", 7).differs(&location("m2", 7)), None);
    }

    #[test]
    fn a_copy_is_refused_until_the_move_is_confirmed() {
        let dir = tempfile::tempdir().unwrap();
        let here = Paths::new(dir.path().join("here"));
        std::fs::create_dir(here.root()).unwrap();
        assert!(DataDirLocation::check(&here).is_ok(), "no identity yet");
        assert!(matches!(
            DataDirLocation::accept_move(&here),
            Err(LocationError::Empty(_))
        ));
        identity().replace(&here).unwrap();
        DataDirLocation::check(&here).unwrap();
        DataDirLocation::check(&here).unwrap();

        let copy = Paths::new(dir.path().join("copy"));
        std::fs::create_dir(copy.root()).unwrap();
        for file in [here.identity(), here.location()] {
            std::fs::copy(&file, copy.root().join(file.file_name().unwrap())).unwrap();
        }
        let refused = DataDirLocation::check(&copy).unwrap_err().to_string();
        assert!(refused.contains("fleetd moved"), "{refused}");
        assert_eq!(DataDirLocation::accept_move(&copy).unwrap().node_id, 3);
        DataDirLocation::check(&copy).unwrap();
        DataDirLocation::check(&here).unwrap();
    }

    fn identity() -> Identity {
        Identity {
            version: Identity::VERSION,
            cluster_id: "c".to_owned(),
            cluster_name: "fleet".to_owned(),
            node_id: 3,
            name: "n3".to_owned(),
            domain: "localhost".to_owned(),
            roles: vec!["worker".to_owned()],
            log_epoch: 0,
        }
    }
}
