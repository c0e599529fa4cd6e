//! Volumes: directories on a node that outlive processes and releases.
//!
//! The users of a volume are the frontends, jobs or resource that mount it. A volume is bound to a
//! node when its first user is assigned to one, and stays there: a move replaces it
//! with a copy. A worker deletes a volume only when the leader asks it to, never because the state no longer lists the volume.

pub mod size;
mod storage;

use fleet_wire::Wire;

use self::size::{Growth, Limit, Size};
pub use crate::ids::VolumeId;
use crate::{
    Time,
    ids::{EnvironmentKey, NodeId},
    written::FirstFiles,
};

/// The name and path of the volume that the environment setting `nfs` adds to every service.
pub const SHARED_DIRECTORY: &str = "/nfs/shared";

/// The maximum number of distinct volume names in an environment, not counting the volumes of
/// resources.
pub const MAX_VOLUMES: usize = 100;

/// The capability of exporting volumes with NFS, and mounting them too. The text reported with it
/// is the directory in which the worker stores volumes.
pub const NFS_SERVER_CAPABILITY: &str = "nfs server";

/// The worker can mount the volumes of other nodes.
pub const NFS_CLIENT_CAPABILITY: &str = "nfs client";

/// The worker can be the source and the destination of a move.
pub const COPY_CAPABILITY: &str = "volume moves";

/// A persistent directory of an environment.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Volume {
    #[wire(1)]
    pub id: VolumeId,
    #[wire(2)]
    pub environment: EnvironmentKey,
    /// Its name in the manifest and the CLI; for [`Kind::Resource`], the name of the resource.
    #[wire(3)]
    pub name: String,
    #[wire(4)]
    pub kind: Kind,
    /// The node that has the data; `None` until its first user is placed. It stays set when that
    /// node is removed, so that no user starts with an empty directory unnoticed.
    #[wire(5)]
    pub node: Option<NodeId>,
    /// The name of `node`, for messages after its removal.
    #[wire(6)]
    pub node_name: String,
    #[wire(7)]
    pub created: Time,
    /// The directory in which its node stores volumes, as of the last placement of a user. Once it
    /// is set, the volume is exported and all its users mount it with NFS.
    #[wire(8)]
    pub nfs_directory: Option<String>,
    /// Set if its data was [found](super::found) on `node`.
    #[wire(30)]
    pub attachment: Option<Attachment>,
    /// `None` unless the user has given it a size.
    #[wire(20)]
    pub size: Option<Size>,
    /// `None` if it was created below format level 5, or from other data.
    #[wire(50)]
    pub first_files: Option<FirstFiles>,
}

/// Where and when the data of a volume was found. Its worker renames the directory.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Attachment {
    #[wire(1)]
    pub from: Directory,
    /// Log index of the command.
    #[wire(2)]
    pub index: u64,
}

/// The directory `volumes/<cluster>/<id>` of a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Wire)]
pub struct Directory {
    #[wire(1)]
    pub cluster: String,
    #[wire(2)]
    pub id: VolumeId,
}

impl Volume {
    /// Returns a volume that is not bound to a node.
    pub(crate) fn new(
        id: VolumeId,
        environment: &EnvironmentKey,
        name: &str,
        kind: Kind,
        created: Time,
    ) -> Self {
        Self {
            id,
            environment: environment.clone(),
            name: name.to_owned(),
            kind,
            node: None,
            node_name: String::new(),
            created,
            nfs_directory: None,
            size: None,
            attachment: None,
            first_files: None,
        }
    }

    /// Whether a node without its directory means that no process has used it, so that it is empty.
    /// The directory of a found volume is absent only until its node has taken it over.
    #[must_use]
    pub fn is_empty_if_absent(&self) -> bool {
        self.attachment.is_none()
    }

    /// Returns the log index at which its data was last found, or 0. Of two copies of a disk, only
    /// the one that was attached has the new value in its label.
    pub(crate) fn attached_at(&self) -> u64 {
        self.attachment.as_ref().map_or(0, |it| it.index)
    }
}

/// What a volume is for, which determines where its users can run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Wire)]
pub enum Kind {
    /// The data of a resource. The resource refers to it by id, and it is discarded with the
    /// resource.
    #[wire(1)]
    Resource,
    /// A volume of services, whose frontends and jobs all run on its node.
    #[wire(2)]
    Local,
    /// A volume of an agent service, which has one frontend per node. Each node has its own volume,
    /// with the same name.
    #[wire(3)]
    PerNode,
    /// A volume that other nodes can mount if its node has an NFS server.
    #[wire(4)]
    Shared,
    /// It is being filled from a snapshot, or by a move. No service can use it.
    #[wire(5)]
    Temporary,
    /// The data of a resource's standby. A fail-over swaps it with [`Kind::Resource`].
    #[wire(6)]
    Standby,
}

impl Kind {
    /// Whether services find the volume by its name.
    #[must_use]
    pub fn is_of_services(self) -> bool {
        matches!(self, Self::Local | Self::PerNode | Self::Shared)
    }
}

impl Volume {
    /// Returns the size with which its worker creates it, or has created it.
    #[must_use]
    pub fn size_to_enforce(&self) -> Option<u64> {
        let size = self.size.as_ref()?;
        (!matches!(size.limit, Limit::Absent { .. })).then_some(size.bytes)
    }

    /// Returns the size for a volume that replaces it. The data of a plain directory can exceed the
    /// requested size, and must still fit.
    #[must_use]
    pub fn size_for_copy(&self) -> Option<u64> {
        let size = self.size.as_ref()?;
        Some(match size.limit {
            Limit::Absent { needed_bytes, .. } => size.bytes.max(needed_bytes),
            Limit::Pending | Limit::Enforced { .. } => size.bytes,
        })
    }

    #[must_use]
    pub fn growth(&self) -> Option<&Growth> {
        self.size.as_ref()?.growth()
    }

    /// Whether its users are stopped so that it can grow.
    #[must_use]
    pub fn is_growing_offline(&self) -> bool {
        self.growth() == Some(&Growth::Offline)
    }

    /// Whether new users wait, because they might have to be stopped at once.
    #[must_use]
    pub fn is_growing(&self) -> bool {
        matches!(self.growth(), Some(Growth::Online | Growth::Offline))
    }
}
