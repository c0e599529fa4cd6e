//! The audit log. It is part of the state, so every backup has it (docs/adr/0025).

use std::sync::Arc;

use fleet_wire::Wire;
use imbl::OrdMap;

use super::{credential::Credential, grant::Scope};
use crate::{Time, time::Millis};

pub const KEPT_FOR: Millis = Millis::seconds(400 * 86_400);
/// The leader compresses this many records into one segment.
pub const SEGMENT_RECORDS: usize = 500;
/// The limit of all segments together.
pub const MAX_BYTES: usize = 128 << 20;
/// The limit of [`Record::detail`]. With it, a segment always fits into a log entry.
pub const MAX_DETAIL_BYTES: usize = 512;

pub const OK: &str = "OK";

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Record {
    /// Counts from 1. Like `index` and `at`, it is set when the record is appended.
    #[wire(1)]
    pub sequence: u64,
    #[wire(2)]
    pub index: u64,
    #[wire(3)]
    pub at: Time,
    #[wire(4)]
    pub user: Arc<str>,
    #[wire(5)]
    pub credential: Credential,
    #[wire(6)]
    pub address: String,
    /// A method of the API, such as `Variables.Set`.
    #[wire(7)]
    pub action: String,
    #[wire(8)]
    pub scope: Scope,
    /// The names in the request, never its values.
    #[wire(9)]
    pub detail: String,
    /// [`OK`], or the reason of the error.
    #[wire(10)]
    pub outcome: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Segment {
    /// The sequence numbers of its first and last record.
    #[wire(1)]
    pub first: u64,
    #[wire(2)]
    pub last: u64,
    /// The latest time of any of its records.
    #[wire(3)]
    pub until: Time,
    /// [`Records`], compressed with zstd and its checksum.
    #[wire(4, unhashed)]
    pub packed: Arc<[u8]>,
}

#[derive(Debug, Wire)]
pub struct Records {
    #[wire(1)]
    pub list: Vec<Arc<Record>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Log {
    /// By [`Segment::last`].
    pub segments: OrdMap<u64, Segment>,
    /// The records after the last segment, by sequence number.
    pub tail: OrdMap<u64, Arc<Record>>,
}

impl Log {
    #[must_use]
    pub fn last_sequence(&self) -> u64 {
        let packed = || self.segments.get_max().map_or(0, |(last, _)| *last);
        self.tail.get_max().map_or_else(packed, |(last, _)| *last)
    }
}
