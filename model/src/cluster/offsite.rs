//! Off-site backups: the bucket, and what the leader has uploaded to it.

use std::sync::Arc;

use fleet_wire::{Wire, with};
use imbl::OrdSet;

use crate::{
    Time,
    cluster::drill::Drills,
    ids::{EnvironmentKey, SnapshotId},
};

pub const DEFAULT_KEEP_DAYS: u32 = 14;
/// Pruning reads the start of every backup that is kept.
pub const MAX_KEEP_DAYS: u32 = 1_000;

/// The state of off-site backups while they are on.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Offsite {
    #[wire(1)]
    pub bucket: Bucket,
    /// The log index of the last change of `bucket` or of the recovery key.
    #[wire(2)]
    pub revision: u64,
    /// When backups to this place and with this recovery key began.
    #[wire(3)]
    pub since: Time,
    /// The log index of the last request for a backup.
    #[wire(4)]
    pub request: u64,
    /// When a request last asked for new snapshots.
    #[wire(5)]
    pub snapshots_requested: Time,
    /// The environments whose snapshot for a request has not begun.
    #[wire(6)]
    pub queued: OrdSet<EnvironmentKey>,
    /// The snapshots that were taken for requests. They do not displace the daily ones.
    #[wire(7)]
    pub snapshots: OrdSet<SnapshotId>,
    #[wire(8)]
    pub last: Option<Upload>,
    /// Set if the last attempt failed.
    #[wire(9)]
    pub failure: Option<Failure>,
    #[wire(10, with = with::omit_default)]
    pub drills: Drills,
}

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Bucket {
    #[wire(1)]
    pub location: Location,
    #[wire(2)]
    pub access_key_id: String,
    /// Encrypted with the cluster key.
    #[wire(3)]
    pub sealed_secret_key: Arc<[u8]>,
    /// The number of days whose last backup is kept.
    #[wire(4)]
    pub keep_days: u32,
}

/// The fields are those of `fleet.v1.BucketLocation`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct Location {
    #[wire(1)]
    pub url: String,
    #[wire(2)]
    pub endpoint: String,
    #[wire(3)]
    pub region: String,
    #[wire(4)]
    pub host_style: bool,
    #[wire(5)]
    pub ca_pem: String,
}

/// The state with which a backup began.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct Attempt {
    #[wire(1)]
    pub at: Time,
    #[wire(2)]
    pub index: u64,
    /// The last request that it answers.
    #[wire(3)]
    pub request: u64,
    /// It lacks the snapshots with a higher id, and the `unfinished` ones.
    #[wire(4)]
    pub newest_snapshot: Option<SnapshotId>,
    #[wire(5)]
    pub unfinished: Vec<SnapshotId>,
}

/// A backup that was written and read back.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct Upload {
    #[wire(1)]
    pub attempt: Attempt,
    #[wire(2)]
    pub name: String,
    /// The time in `name`. It only increases, so that the last name is that of the last backup
    /// even after the clock was set back.
    #[wire(3)]
    pub name_time: Time,
    /// The size of the backup with all its blobs.
    #[wire(4)]
    pub total_bytes: u64,
    /// The part of it that the bucket did not have before.
    #[wire(5)]
    pub uploaded_bytes: u64,
    /// The number of blobs that no control node could provide.
    #[wire(6)]
    pub missing_blobs: u64,
    /// Names the data and the builds that it cannot bring back.
    #[wire(7)]
    pub gaps: Option<String>,
    #[wire(8)]
    pub oldest_data: Option<Time>,
    /// Why expired backups could not be deleted.
    #[wire(9)]
    pub pruning_failure: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Failure {
    /// When the last attempt ended.
    #[wire(1)]
    pub at: Time,
    /// The last request that it answers.
    #[wire(2)]
    pub request: u64,
    /// The number of attempts in a row that have failed.
    #[wire(3)]
    pub count: u32,
    #[wire(4)]
    pub reason: String,
    #[wire(5)]
    pub hint: String,
}

impl Attempt {
    /// Whether the snapshot was complete when the backup began.
    #[must_use]
    pub fn has(&self, snapshot: SnapshotId) -> bool {
        Some(snapshot) <= self.newest_snapshot && !self.unfinished.contains(&snapshot)
    }
}

impl Offsite {
    /// Returns the last request that has ended with a backup or a failure.
    #[must_use]
    pub fn answered(&self) -> u64 {
        let succeeded = self.last.as_ref().map(|last| last.attempt.request);
        let failed = self.failure.as_ref().map(|failure| failure.request);
        succeeded.max(failed).unwrap_or(0)
    }

    /// Returns the time of the state in the last backup, or else when backups began.
    #[must_use]
    pub fn last_or_since(&self) -> Time {
        self.last
            .as_ref()
            .map_or(self.since, |last| last.attempt.at)
    }
}
