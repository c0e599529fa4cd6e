//! Drills: trial restores of all data from the backup bucket (docs/reference/backups.md).

use fleet_wire::Wire;

use crate::{Time, ids::SnapshotName, time::Millis};

/// The range of [`Drills::every`].
pub const MIN_INTERVAL: Millis = Millis::seconds(3_600);
pub const MAX_INTERVAL: Millis = Millis::seconds(366 * 24 * 3_600);

/// The schedule, and the last drill. A drill loads one resource or volume at a time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct Drills {
    #[wire(1)]
    pub every: Option<Millis>,
    /// When the last one began.
    #[wire(2)]
    pub began: Option<Time>,
    /// While it runs: when its current restore began.
    #[wire(3)]
    pub step_began: Option<Time>,
    /// Why the last one that has ended has failed.
    #[wire(4, unhashed)]
    pub failure: Option<String>,
    /// The start and the duration of the last one that has passed.
    #[wire(5)]
    pub passed: Option<(Time, Millis)>,
}

/// The result for one resource or volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct Outcome {
    /// `None` for an archive, or if the bucket has no copy.
    #[wire(1)]
    pub snapshot: Option<SnapshotName>,
    /// The copy has all writes before this time.
    #[wire(2)]
    pub until: Option<Time>,
    #[wire(3)]
    pub took: Millis,
    #[wire(4, unhashed)]
    pub failure: Option<String>,
}

impl Drills {
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.step_began.is_some()
    }
}
