//! The identity of this node. `fleet node init` or `join` writes it. It changes only in a recovery,
//! which starts a new Raft log after the cluster has lost its quorum.

use std::io;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::{Paths, write_atomic};

/// Present if and only if the node belongs to a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Identity {
    /// The format version of this file. See [`Identity::VERSION`].
    pub version: u32,
    pub cluster_id: String,
    /// The name of the cluster. Frontends get it in the environment variable `RACK`.
    pub cluster_name: String,
    /// Assigned by the cluster. It is never reused, even after the node has left.
    pub node_id: u64,
    pub name: String,
    /// The domain under which all apps have their host names.
    pub domain: String,
    /// As registered with the cluster: "control", "worker", "ingress".
    pub roles: Vec<String>,
    /// The log epoch: how often the cluster's log was replaced by a restore or a recovery.
    #[serde(default, rename = "generation")]
    pub log_epoch: u64,
}

#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error("could not read {path}")]
    Read { path: PathBuf, source: io::Error },
    #[error("{path} is not a valid identity file")]
    Parse {
        path: PathBuf,
        source: Box<toml::de::Error>,
    },
    #[error(
        "{path} has format version {found}; this fleetd supports {}",
        Identity::VERSION
    )]
    Version { path: PathBuf, found: u32 },
    #[error("could not write {path}")]
    Write { path: PathBuf, source: io::Error },
    #[error("this node already belongs to cluster {cluster_id} as node {node_id}")]
    Taken { cluster_id: String, node_id: u64 },
    #[error(
        "{root} contains {found} but no identity: it belongs to a node that was lost or removed; \
         choose an empty directory, this node will get a new id"
    )]
    Foreign { root: PathBuf, found: String },
}

impl Identity {
    /// The format version that this build writes.
    pub const VERSION: u32 = 1;

    /// Returns the cluster id that Raft uses. Each log epoch has its own, so that nodes of
    /// different epochs refuse each other's calls and stores.
    pub fn raft_cluster_id(&self) -> String {
        match self.log_epoch {
            0 => self.cluster_id.clone(),
            epoch => format!("{}~{epoch}", self.cluster_id),
        }
    }

    /// Reads the identity from the data directory. Returns `None` if the directory is unused.
    ///
    /// Refuses a directory that has a node's state but no identity, because the old log must not be
    /// used with a new id.
    pub fn read(paths: &Paths) -> Result<Option<Self>, IdentityError> {
        let path = paths.identity();
        let text = match std::fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return refuse_state_without_identity(paths).map(|()| None);
            }
            Err(source) => return Err(IdentityError::Read { path, source }),
        };
        let identity: Self = toml::from_str(&text).map_err(|source| IdentityError::Parse {
            path: path.clone(),
            source: Box::new(source),
        })?;
        if identity.version != Self::VERSION {
            return Err(IdentityError::Version {
                path,
                found: identity.version,
            });
        }
        Ok(Some(identity))
    }

    /// Writes the identity, unless the data directory already has one.
    pub fn write(&self, paths: &Paths) -> Result<(), IdentityError> {
        if let Some(existing) = Self::read(paths)? {
            return Err(IdentityError::Taken {
                cluster_id: existing.cluster_id,
                node_id: existing.node_id,
            });
        }
        self.replace(paths)
    }

    /// Overwrites the existing identity. A recovery uses this to change the log epoch.
    pub fn replace(&self, paths: &Paths) -> Result<(), IdentityError> {
        let path = paths.identity();
        // Serialising strings and numbers cannot fail.
        let text = toml::to_string(self).unwrap_or_default();
        write_atomic(&path, text.as_bytes(), 0o600)
            .map_err(|source| IdentityError::Write { path, source })
    }
}

fn refuse_state_without_identity(paths: &Paths) -> Result<(), IdentityError> {
    let directories = [paths.raft(), paths.raft_snapshots(), paths.worker()];
    for directory in directories {
        let occupied =
            std::fs::read_dir(&directory).is_ok_and(|mut entries| entries.next().is_some());
        if occupied {
            let found = directory
                .file_name()
                .unwrap_or_default()
                .to_string_lossy()
                .into_owned();
            return Err(IdentityError::Foreign {
                root: paths.root().to_owned(),
                found,
            });
        }
    }
    Ok(())
}
