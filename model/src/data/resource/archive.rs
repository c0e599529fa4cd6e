//! What the backup bucket has for a point-in-time restore of PostgreSQL
//! (docs/reference/backups.md).

use derive_more::Display;
use fleet_wire::Wire;

use super::Definition;
use crate::{Time, cluster::node::Node};

/// The longest time into the past to which a database can be restored.
pub const MAX_DAYS: u32 = 7;

/// The object that names the end of an archive, which a backup of the state knows only up to its own
/// time. Without it, the loss of the last segment would go unnoticed.
pub const END_OBJECT: &str = "end";

/// The content of [`END_OBJECT`]. The fields are those of [`Archive`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Display)]
#[display("{} {} {}\n", next.timeline, next.offset, until.0)]
pub struct End {
    pub next: Position,
    pub until: Time,
}

impl End {
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut words = text.split_whitespace();
        let next = Position {
            timeline: words.next()?.parse().ok()?,
            offset: words.next()?.parse().ok()?,
        };
        let until = Time(words.next()?.parse().ok()?);
        Some(Self { next, until })
    }
}

/// The archives of one resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct Archives {
    /// Oldest first.
    #[wire(1)]
    pub all: Vec<Archive>,
    /// The last one continues the current data, and receives its WAL.
    #[wire(2)]
    pub is_open: bool,
    #[wire(3)]
    pub wal_failure: Option<String>,
    #[wire(4)]
    pub base_failure: Option<String>,
}

/// Base backups, and the WAL since the first of them without a gap. A restore, a forced fail-over
/// or a gap begins a new archive, so that two histories never mix.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Archive {
    /// `CLUSTER_ID/wal/NUMBER` in the bucket.
    #[wire(1)]
    pub directory: String,
    /// A definition that can open its files.
    #[wire(2)]
    pub definition: Definition,
    /// Oldest first.
    #[wire(3)]
    pub bases: Vec<Base>,
    /// The start of the first segment that it lacks.
    #[wire(4)]
    pub next: Position,
    /// It has every commit before this time, and one after it, at which a replay can stop.
    #[wire(5)]
    pub until: Time,
    /// That of the nodes which wrote it. A fail-over or a move does not change it.
    #[wire(6)]
    pub architecture: Option<String>,
    /// A drill has failed since its last base backup.
    #[wire(7)]
    pub is_suspect: bool,
}

/// A copy of the files of a running server.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Base {
    /// `SEGMENT-TIME`, where `SEGMENT` is the name of the first segment that it needs, without the
    /// timeline. So the objects that only older base backups need sort before this name.
    #[wire(1)]
    pub name: String,
    /// The earliest time to which it can be restored.
    #[wire(2)]
    pub ended: Time,
}

/// A place in the WAL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub struct Position {
    #[wire(1)]
    pub timeline: u32,
    #[wire(2)]
    pub offset: u64,
}

/// The time to which a database is restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub enum Moment {
    /// It gets the commits before this time.
    #[wire(1)]
    At(Time),
    /// It gets all that the bucket has, which after a restore of the cluster is more than the state
    /// records.
    #[wire(2)]
    Latest,
}

/// What a point-in-time restore reads.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Replay {
    #[wire(1)]
    pub directory: String,
    #[wire(2)]
    pub base: String,
    #[wire(3)]
    pub definition: Definition,
    /// The replay fails unless it reaches this time. After a replay to the end, it is the time of the
    /// last commit.
    #[wire(4)]
    pub time: Time,
    /// It continues to the end of the archive.
    #[wire(5)]
    pub is_latest: bool,
    #[wire(6)]
    pub architecture: Option<String>,
}

impl Replay {
    /// PostgreSQL opens files from `x86_64` on `aarch64`, but some indexes then give wrong results.
    #[must_use]
    pub fn runs_on(&self, node: &Node) -> bool {
        self.architecture.iter().all(|it| *it == node.architecture)
    }
}

impl Archives {
    #[must_use]
    pub fn open(&self) -> Option<&Archive> {
        self.all.last().filter(|_| self.is_open)
    }

    #[must_use]
    pub fn failure(&self) -> Option<&String> {
        self.wal_failure.as_ref().or(self.base_failure.as_ref())
    }
}

impl Archive {
    /// Returns the first and the last time to which it can restore.
    #[must_use]
    pub fn period(&self) -> Option<(Time, Time)> {
        let first = self.bases.first()?.ended;
        (first <= self.until).then_some((first, self.until))
    }
}
