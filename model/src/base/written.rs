//! The files that containers write outside their volumes (docs/reference/data.md).

use std::collections::BTreeMap;

use fleet_wire::Wire;

use crate::{
    Time,
    ids::{EnvironmentKey, ServiceName},
};

/// The volume of a file of `keepFiles` is mounted at the file's path below this directory.
pub const FILE_VOLUMES: &str = "/.fleet/files";

/// The directory among a node's volumes in which layers wait for their id as kept data.
pub const ENDED_LAYERS: &str = "written";

/// The writable layer of a container.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Layer {
    /// Unique on its node, and higher for a later container.
    #[wire(1)]
    pub id: u64,
    /// With the name under which nodes know the app, which a rename does not change.
    #[wire(2)]
    pub environment: EnvironmentKey,
    #[wire(3)]
    pub environment_created: Time,
    #[wire(4)]
    pub service: ServiceName,
    #[wire(5)]
    pub release: String,
    #[wire(6)]
    pub is_of_job: bool,
    /// The paths that need a volume, each with one of its files. A file beside code stands for
    /// itself, because a volume for its directory would hide the code of later releases.
    #[wire(7)]
    pub paths: BTreeMap<String, String>,
    /// The size of the files that have changed since the container became ready.
    #[wire(8)]
    pub changed_bytes: u64,
}

/// The files with which a new volume starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub enum FirstFiles {
    /// What the image has at its path.
    #[wire(1)]
    Image,
    /// Also what the service wrote there before it had the volume.
    #[wire(2)]
    Written,
}

impl Layer {
    /// Whether it has data for a volume that is mounted at `mount`.
    #[must_use]
    pub fn has_files_for(&self, mount: &str) -> bool {
        let mount = kept_file(mount).unwrap_or(mount);
        self.paths
            .keys()
            .any(|it| is_within(it, mount) || is_within(mount, it))
    }
}

/// Returns the path of the file of `keepFiles` whose volume is mounted at `mount`.
#[must_use]
pub fn kept_file(mount: &str) -> Option<&str> {
    mount
        .strip_prefix(FILE_VOLUMES)
        .filter(|it| it.starts_with('/'))
}

pub(crate) fn is_within(path: &str, directory: &str) -> bool {
    let rest = path.strip_prefix(directory);
    rest.is_some_and(|it| it.is_empty() || it.starts_with('/'))
}
