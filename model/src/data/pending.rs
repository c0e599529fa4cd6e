//! Data that a restored cluster still has to load (docs/reference/backups.md).

use fleet_wire::Wire;

use crate::{
    data::snapshot::SourceName,
    ids::{EnvironmentKey, RestoreId, SnapshotId},
};

/// How often a load is tried. A node that restarts makes one fail.
pub const ATTEMPTS: u32 = 3;

/// A resource or volume whose data was on a node of the cluster that was backed up. Each is loaded
/// by a restore of its own, so that one bad snapshot does not hold back the others.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct PendingData {
    #[wire(1)]
    pub environment: EnvironmentKey,
    #[wire(2)]
    pub source: SourceName,
    /// The last good snapshot in the backup. It is chosen once, because a verification that was
    /// running fails with the loss of its node, and would make an older snapshot look better.
    #[wire(3)]
    pub snapshot: Option<SnapshotId>,
    /// The restore of the current attempt.
    #[wire(4)]
    pub restore: Option<RestoreId>,
    #[wire(5)]
    pub failures: u32,
    /// The reason of the last failure.
    #[wire(6, unhashed)]
    pub failure: String,
    /// The next attempt replays the archive.
    #[wire(7)]
    pub uses_archive: bool,
    /// Why that has failed.
    #[wire(8, unhashed)]
    pub skipped_archive: Option<String>,
}

impl PendingData {
    /// Whether there will be no further attempt.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.failures >= ATTEMPTS
    }
}
