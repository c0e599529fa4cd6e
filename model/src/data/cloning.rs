//! The stored state of a clone. [`crate::rules::cloning`] has the rules.

use fleet_wire::Wire;

use crate::{
    data::restore::{Item, Script},
    ids::SnapshotId,
};

/// The state of a clone that does not have its data yet, or has failed.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Cloning {
    /// The snapshot that was taken only for this clone. It is deleted when the cloning ends, unless
    /// another restore reads it.
    #[wire(1)]
    pub own_snapshot: Option<SnapshotId>,
    #[wire(flatten)]
    pub phase: ClonePhase,
}

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum ClonePhase {
    /// A snapshot is still being taken.
    #[wire(2)]
    Waiting {
        /// The databases and volumes to restore.
        #[wire(1)]
        items: Vec<Item>,
        /// The SQL scripts to run on the restored databases.
        #[wire(2)]
        scripts: Vec<Script>,
    },
    #[wire(3)]
    Restoring,
    /// The environment has no data. It can only be destroyed or created again.
    #[wire(4, unhashed)]
    Failed { reason: String },
}
