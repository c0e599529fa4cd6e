//! Snapshots of the resources and volumes of an environment (docs/reference/backups.md). They are
//! unrelated to Raft's snapshots, which contain the replicated state.
//!
//! A snapshot has one part for each resource or volume. The leader copies the parts one after the
//! other into blobs. The snapshot is available once the blobs are replicated, and is then verified
//! by a [`crate::data::restore::Restore`].

mod schedule;

use derive_more::Display;
use fleet_wire::Wire;
use imbl::{OrdMap, OrdSet};

pub use self::schedule::Schedule;
pub use crate::ids::{SnapshotId, SnapshotName};
use crate::{
    Time,
    build::Blob,
    cluster::drill,
    data::resource::{Definition, Password},
    data::volume,
    ids::{EnvironmentKey, NodeId, ResourceName, RestoreId, VolumeId},
    time::Millis,
};

/// The maximum number of manual snapshots of an app.
pub(crate) const MAX_MANUAL: usize = 100;

/// A manual snapshot is rejected while this many snapshots of the environment are in progress.
pub(crate) const MAX_IN_PROGRESS: usize = 3;

/// The maximum number of attempts to copy one part.
pub(crate) const ATTEMPTS: u32 = 3;

/// The delay before a failed automated snapshot is repeated.
pub const RETRY_AFTER: Millis = Millis::seconds(2 * 3_600);

/// The delay before a failed initial snapshot is repeated.
pub const INITIAL_RETRY_AFTER: Millis = Millis::seconds(600);

/// The maximum of [`Schedule::keep`].
pub(crate) const MAX_KEPT: u32 = 100;

/// The maximum size of one part after compression.
pub const MAX_PART_BYTES: u64 = 1 << 40;

/// How long the automated and final snapshots of a destroyed environment are kept.
pub const KEPT_AFTER_DESTRUCTION: Millis = Millis::seconds(30 * 24 * 3_600);

/// A copy of the data of an environment. It outlives the environment and its app.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Snapshot {
    #[wire(1)]
    pub id: SnapshotId,
    /// Unique within the app.
    #[wire(2)]
    pub name: SnapshotName,
    #[wire(3)]
    pub environment: EnvironmentKey,
    #[wire(4)]
    pub trigger: Trigger,
    #[wire(5)]
    pub created: Time,
    /// Never empty.
    #[wire(6)]
    pub parts: Vec<Part>,
    #[wire(7)]
    pub status: Status,
    /// When its environment was removed. A later environment with the same name does not own it.
    #[wire(8)]
    pub orphaned: Option<Time>,
    /// It was destroyed, and is kept until this time. Another snapshot can have its name.
    #[wire(2400)]
    pub kept_until: Option<Time>,
}

/// Why a snapshot was taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub enum Trigger {
    /// The daily schedule.
    #[wire(1)]
    Automated,
    #[wire(2)]
    Manual,
    /// The destruction of its environment.
    #[wire(3)]
    Final,
    /// A new resource or volume. Without it, the loss of a node on the first day would leave
    /// nothing to restore. It is deleted when later snapshots have replaced it.
    #[wire(20)]
    Initial,
}

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum Status {
    /// A part has no data yet, or too few replicas.
    #[wire(1)]
    Creating(Transfer),
    #[wire(2)]
    Available(Verification),
    /// It has no data.
    #[wire(3, unhashed)]
    Failed { reason: String },
}

/// The result of restoring a snapshot into temporary database servers and volumes.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum Verification {
    #[wire(1)]
    Pending,
    #[wire(2)]
    Passed,
    /// The cause can also be outside the snapshot, such as a full disk, so the data is kept.
    #[wire(3, unhashed)]
    Failed { reason: String },
    /// For a [`Trigger::Initial`] snapshot. It has next to no data, and a verification would start
    /// every new database server a second time.
    #[wire(20)]
    Skipped,
}

/// A snapshot or restore in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Wire)]
pub enum TransferId {
    #[wire(1)]
    Snapshot(SnapshotId),
    #[wire(2)]
    Restore(RestoreId),
}

/// The progress of copying the current part, into a blob or out of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub struct Transfer {
    /// A leader has begun to copy. If it stops leading, the next one starts the part again.
    #[wire(1)]
    pub running: bool,
    /// The number of failed attempts to copy this part.
    #[wire(2)]
    pub failures: u32,
    /// Time of the last change.
    #[wire(3)]
    pub since: Time,
    /// Log index of the last change.
    #[wire(4)]
    pub revision: u64,
    /// The part could be copied now, and waits only for the leader to finish copying other parts.
    #[wire(5)]
    pub queued: bool,
}

/// The copy of one resource or volume.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Part {
    #[wire(1)]
    pub source: Source,
    #[wire(2)]
    pub data: Option<Data>,
}

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Data {
    /// The dump or archive, compressed with zstd.
    #[wire(1)]
    pub blob: Blob,
    /// When the copy began. It has all writes before this time.
    #[wire(2)]
    pub taken: Time,
}

/// A resource or volume that has data.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Source {
    #[wire(1)]
    pub name: SourceName,
    #[wire(2)]
    pub volume: VolumeId,
    #[wire(3)]
    pub node: NodeId,
    #[wire(4)]
    pub content: Content,
    /// [`volume::Volume::size_for_copy`].
    #[wire(20)]
    pub size_bytes: Option<u64>,
}

/// Identifies a resource or volume within an environment. The two can have the same name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Wire, Display)]
#[display("{} {name}", kind.as_str())]
pub struct SourceName {
    #[wire(1)]
    pub kind: SourceKind,
    #[wire(2)]
    pub name: String,
}

/// The CLI calls a resource `database`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Wire)]
pub enum SourceKind {
    #[wire(1)]
    Resource,
    #[wire(2)]
    Volume,
}

/// The format of a part, with what is needed to create its source again.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum Content {
    /// The output of the dump tool of a database.
    #[wire(1)]
    Dump(Definition),
    /// A tar archive of the volume of a resource that has no dump tool. Its files can depend on the
    /// password.
    #[wire(2)]
    ResourceFiles(#[wire(1)] Definition, #[wire(2)] Password),
    /// A tar archive of a volume that services mount.
    #[wire(3)]
    VolumeFiles(volume::Kind),
}

/// Selects resources and volumes. The default selects all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct Filter {
    #[wire(1)]
    pub kind: Option<SourceKind>,
    /// Empty: any name.
    #[wire(2)]
    pub names: Vec<String>,
}

/// What an environment records about its snapshots.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct History {
    /// When the last automated snapshot began.
    #[wire(1)]
    pub last_automated: Time,
    /// `None` if the environment is not being destroyed, or its final snapshot has not begun.
    #[wire(2)]
    pub final_snapshot: Option<FinalSnapshot>,
    /// The last restore of each resource and volume.
    #[wire(3)]
    pub restored: OrdMap<SourceName, RestoreRecord>,
    /// When an automated snapshot that has failed is repeated.
    #[wire(4)]
    pub retry_at: Option<Time>,
    /// Why the last automated or final snapshot failed, until a later one has been verified.
    #[wire(5, unhashed)]
    pub failure: Option<String>,
    /// The resources and volumes that need no [`Trigger::Initial`] snapshot any more, even if the
    /// user destroys the snapshots that they have.
    #[wire(20)]
    pub past_initial: OrdSet<SourceName>,
    /// When an initial snapshot that has failed is repeated.
    #[wire(21)]
    pub initial_retry_at: Option<Time>,
    /// The results of the last drill.
    #[wire(22)]
    pub drilled: OrdMap<SourceName, drill::Outcome>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub enum FinalSnapshot {
    #[wire(1)]
    Begun(SnapshotId),
    /// The data stays until the user destroys the environment again.
    #[wire(2)]
    Failed,
    /// It has been verified, or the user wants none.
    #[wire(3)]
    Done,
}

/// A resource or volume was replaced with the content of a snapshot or archive. It lacks the writes between
/// `taken` and `at`.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct RestoreRecord {
    /// `None` for an archive.
    #[wire(1)]
    pub snapshot: Option<SnapshotName>,
    #[wire(2)]
    pub taken: Time,
    /// The time of the restore, until the worker of `replaced` has reported its last write.
    #[wire(3)]
    pub at: Time,
    /// The record does not apply to a later volume with the same name.
    #[wire(4)]
    pub volume: VolumeId,
    /// The volume that has the missing writes, if it was kept.
    #[wire(2400)]
    pub replaced: Option<VolumeId>,
    /// Why the archive was not used, although it is newer.
    #[wire(30, unhashed)]
    pub skipped_archive: Option<String>,
}

impl Snapshot {
    /// Returns the blobs of the parts that have been copied.
    pub fn blobs(&self) -> impl Iterator<Item = &Blob> {
        let data = self.parts.iter().filter_map(|part| part.data.as_ref());
        data.map(|data| &data.blob)
    }

    pub(crate) fn blobs_mut(&mut self) -> impl Iterator<Item = &mut Blob> {
        let data = self.parts.iter_mut().filter_map(|part| part.data.as_mut());
        data.map(|data| &mut data.blob)
    }

    /// The lowest number of replicas of any part.
    #[must_use]
    pub fn copies(&self) -> usize {
        let copies = |part: &Part| part.data.as_ref().map_or(0, |d| d.blob.replicas.len());
        self.parts.iter().map(copies).min().unwrap_or(0)
    }

    /// Returns the next part to copy.
    #[must_use]
    pub fn current_part(&self) -> Option<&Part> {
        self.parts.iter().find(|part| part.data.is_none())
    }

    #[must_use]
    pub fn part(&self, name: &SourceName) -> Option<&Part> {
        self.parts.iter().find(|part| part.source.name == *name)
    }

    #[must_use]
    pub fn is_available(&self) -> bool {
        matches!(self.status, Status::Available(_))
    }

    /// Whether it can be restored. That needs a replica of every part, and removing nodes can
    /// lose the last.
    #[must_use]
    pub fn is_usable(&self) -> bool {
        self.is_available() && self.copies() > 0
    }

    #[must_use]
    pub fn is_kept(&self) -> bool {
        self.kept_until.is_some()
    }

    /// Returns when it is deleted because it was destroyed, or its environment is gone. An
    /// available manual snapshot does not expire with its environment.
    #[must_use]
    pub fn expires(&self) -> Option<Time> {
        if self.is_kept() {
            return self.kept_until;
        }
        let never_expires = self.trigger == Trigger::Manual && self.is_available();
        let orphaned = self.orphaned.filter(|_| !never_expires)?;
        Some(orphaned.plus(KEPT_AFTER_DESTRUCTION))
    }

    #[must_use]
    pub fn is_verified(&self) -> bool {
        self.status == Status::Available(Verification::Passed)
    }

    /// Whether it is being taken or verified.
    #[must_use]
    pub fn is_in_progress(&self) -> bool {
        matches!(
            self.status,
            Status::Creating(_) | Status::Available(Verification::Pending)
        )
    }

    /// Returns a sentence about why it or its verification failed.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        let name = &self.name;
        match &self.status {
            Status::Failed { reason } => Some(format!("snapshot {name} failed: {reason}")),
            Status::Available(Verification::Failed { reason }) => {
                Some(format!("snapshot {name} could not be verified: {reason}"))
            }
            Status::Creating(_) | Status::Available(_) => None,
        }
    }
}

impl Transfer {
    pub(crate) fn new(since: Time, revision: u64) -> Self {
        Self {
            running: false,
            queued: false,
            failures: 0,
            since,
            revision,
        }
    }
}

impl SourceName {
    pub(crate) fn resource(name: &ResourceName) -> Self {
        Self::new(SourceKind::Resource, name.as_str())
    }

    #[must_use]
    pub fn new(kind: SourceKind, name: &str) -> Self {
        let name = name.to_owned();
        Self { kind, name }
    }
}

impl volume::Volume {
    /// Returns its name as a resource or as a volume of services.
    #[must_use]
    pub fn source_name(&self) -> SourceName {
        let kind = match self.kind {
            volume::Kind::Resource | volume::Kind::Standby => SourceKind::Resource,
            _ => SourceKind::Volume,
        };
        SourceName::new(kind, &self.name)
    }
}

impl SourceKind {
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Resource => "resource",
            Self::Volume => "volume",
        }
    }
}

impl Content {
    /// Returns the definition of the resource. The build that it names must be kept, because a
    /// restore needs that build's image.
    #[must_use]
    pub fn definition(&self) -> Option<&Definition> {
        match self {
            Self::Dump(definition) | Self::ResourceFiles(definition, _) => Some(definition),
            Self::VolumeFiles(_) => None,
        }
    }
}

impl Filter {
    #[must_use]
    pub fn matches(&self, source: &SourceName) -> bool {
        self.kind.is_none_or(|kind| kind == source.kind)
            && (self.names.is_empty() || self.names.contains(&source.name))
    }
}
