//! The directories and files that a frontend or job gets in addition to its code.

use std::{fmt, sync::Arc};

use fleet_wire::Wire;

use crate::{ids::VolumeId, written::FirstFiles};

/// The worker understands [`Mount`], and exports, imports and deletes volumes.
pub const VOLUMES_CAPABILITY: &str = "volumes";

/// The operator allows privileged containers and [`MountSource::Host`] on the node.
pub const PRIVILEGED_CAPABILITY: &str = "privileged";

/// A directory or file of a frontend or job. Its init step (which runs before the main process) and
/// `fleet exec` commands have it too.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Mount {
    #[wire(1)]
    pub source: MountSource,
    /// The absolute path in a container. A process that runs without a container finds the mount
    /// through [`Self::variable`] instead.
    #[wire(2)]
    pub path: String,
    #[wire(3)]
    pub read_only: bool,
    /// The worker starts the frontend only while no other process has an exclusive mount of the
    /// volume. This is set for databases, which must never run twice on the same files.
    #[wire(4)]
    pub exclusive: bool,
    /// The size with which the worker creates a [`MountSource::Volume`].
    #[wire(5)]
    pub size_bytes: Option<u64>,
    /// While the volume is empty, it gets the files, owner and mode that the image has at `path`.
    #[wire(6)]
    pub fill: bool,
    /// Unlike with `fill`, the volume stays writable for the user of the container.
    #[wire(7)]
    pub first_files: Option<FirstFiles>,
}

#[derive(Clone, PartialEq, Eq, Wire)]
pub enum MountSource {
    /// A volume of this node. Its directory is created when it is first mounted. If the directory
    /// is lost afterwards, the processes that mount it fail to start.
    #[wire(1)]
    Volume(VolumeId),
    /// A directory that is empty at first, and is removed with the frontend.
    #[wire(2)]
    Empty {
        /// Mounts of one frontend with the same name share the directory.
        #[wire(3)]
        name: String,
        /// It is a tmpfs, and counts towards the memory limit.
        #[wire(1)]
        memory: bool,
        /// In bytes. Enforced only if `memory` is set.
        #[wire(2)]
        size_limit: Option<u64>,
    },
    /// A file with this content.
    #[wire(3)]
    File(Arc<[u8]>),
    /// A volume that a node serves with NFS.
    #[wire(4)]
    Nfs {
        /// The host of that node, without a port.
        #[wire(1)]
        server: String,
        /// The directory in which that node stores its volumes.
        #[wire(3)]
        directory: String,
        #[wire(2)]
        volume: VolumeId,
    },
    /// An absolute path of the node. It needs [`PRIVILEGED_CAPABILITY`].
    #[wire(5)]
    Host(String),
    /// A path in the artefact. If a volume has the same `path`, it fills that instead.
    #[wire(6)]
    Source(String),
}

/// Omits the content of a file, which may be secret.
impl fmt::Debug for MountSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Volume(id) => write!(f, "Volume({id})"),
            Self::Empty {
                name,
                memory,
                size_limit,
            } => write!(f, "Empty({name}, {memory}, {size_limit:?})"),
            Self::File(content) => write!(f, "File({} bytes)", content.len()),
            Self::Nfs { server, volume, .. } => write!(f, "Nfs({server}, {volume})"),
            Self::Source(path) => write!(f, "Source({path})"),
            Self::Host(path) => write!(f, "Host({path})"),
        }
    }
}

impl Mount {
    /// Returns a writable mount that is not exclusive.
    #[must_use]
    pub fn new(source: MountSource, path: impl Into<String>) -> Self {
        Self {
            source,
            path: path.into(),
            read_only: false,
            exclusive: false,
            fill: false,
            first_files: None,
            size_bytes: None,
        }
    }

    /// Returns the name of the variable in which the worker passes the location of the mount at
    /// `path`: `FLEET_MOUNT_VAR_DATA` for `/var/data`. In a container its value is `path`.
    #[must_use]
    pub fn variable(path: &str) -> String {
        let words = path.split(|c: char| !c.is_ascii_alphanumeric());
        let words = words.filter(|word| !word.is_empty());
        let name = std::iter::once("FLEET_MOUNT").chain(words);
        name.collect::<Vec<_>>().join("_").to_ascii_uppercase()
    }
}
