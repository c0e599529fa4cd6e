//! The size of a volume: what the user has asked for, and what its node enforces.
//!
//! Only the worker knows whether it could reserve a size. So the state records a request, and
//! calls it enforced only after the worker's [`Report`].

use std::{fmt, ops::RangeInclusive};

use fleet_wire::Wire;

use crate::ids::VolumeId;

/// The worker can give a volume its own file system.
pub const SIZES_CAPABILITY: &str = "volume sizes";

/// The sizes that a volume can have, in bytes.
pub const SIZES: RangeInclusive<u64> = 16 << 20..=1 << 50;

/// A volume that is fuller than this is a problem.
pub const WARNING_PERCENT: u64 = 80;

/// The explicit size of a volume.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Size {
    /// The requested size, in whole MiB. It is never below the enforced one.
    #[wire(1)]
    pub bytes: u64,
    #[wire(2)]
    pub limit: Limit,
    /// The log index of the last request. It identifies an attempt to grow.
    #[wire(3)]
    pub request: u64,
}

/// What the node of a volume enforces.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum Limit {
    /// The node has not reported the volume yet.
    #[wire(1)]
    Pending,
    /// The volume is a plain directory.
    #[wire(2)]
    Absent {
        #[wire(1, unhashed)]
        why: String,
        /// A size that its data fits in, or 0 if the requested one was always enough.
        #[wire(2)]
        needed_bytes: u64,
    },
    #[wire(3)]
    Enforced {
        #[wire(1)]
        bytes: u64,
        /// Set if and only if the requested size is larger.
        #[wire(2)]
        growth: Option<Growth>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum Growth {
    /// The worker tries to grow the volume while it is in use.
    #[wire(1)]
    Online,
    /// The kernel has refused that, and a job that uses the volume must end first.
    #[wire(2)]
    AwaitingJobs,
    /// The users are stopped, and the worker grows the volume when they have ended.
    #[wire(3)]
    Offline,
    /// The volume keeps its size until the next request.
    #[wire(4, unhashed)]
    Failed { why: String },
}

/// What a worker reports about the size of a volume.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Report {
    #[wire(1)]
    pub volume: VolumeId,
    /// `None` for a plain directory.
    #[wire(2)]
    pub limit_bytes: Option<u64>,
    /// Why the worker created a plain directory in spite of a size. Empty if it does not know.
    #[wire(3, unhashed)]
    pub why_no_limit: String,
    /// The [`Size::request`] that the worker last could not fulfil, and why.
    #[wire(4)]
    pub obstacle: Option<(u64, Obstacle)>,
    /// `None` while the volume is not mounted or not measured.
    #[wire(5)]
    pub usage: Option<Usage>,
}

/// Why a worker has not grown a volume.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum Obstacle {
    /// The space is reserved, but the kernel cannot grow a mounted file system.
    #[wire(1)]
    Mounted,
    #[wire(2, unhashed)]
    Failed { why: String },
}

/// The space of a volume. For a plain directory, all but `used_bytes` describe the node's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub struct Usage {
    #[wire(1)]
    pub used_bytes: u64,
    #[wire(2)]
    pub free_bytes: u64,
    /// How full the file system is: in bytes or in inodes, whichever is more.
    #[wire(3)]
    pub percent: u64,
}

/// Shows a size as the manifest and the command line accept it: `10Gi` or `1536Mi`.
#[derive(Clone, Copy, Debug)]
pub struct Quantity(pub u64);

impl fmt::Display for Quantity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.div_ceil(1 << 20) {
            mib if mib.is_multiple_of(1024) => write!(f, "{}Gi", mib / 1024),
            mib => write!(f, "{mib}Mi"),
        }
    }
}

/// Rounds a size up to whole MiB.
///
/// # Errors
/// The rule that it violates.
pub fn checked(bytes: u64) -> Result<u64, &'static str> {
    match SIZES.contains(&bytes) {
        true => Ok(bytes.next_multiple_of(1 << 20)),
        false => Err("a size from 16Mi to 1024Ti"),
    }
}

/// Returns a size that `used_bytes` fill by at most half. It changes only when they double.
#[must_use]
pub fn roomy(used_bytes: u64) -> u64 {
    let bytes = used_bytes.saturating_mul(2);
    bytes
        .clamp(*SIZES.start(), *SIZES.end())
        .next_power_of_two()
}

impl Size {
    #[must_use]
    pub fn enforced_bytes(&self) -> Option<u64> {
        match self.limit {
            Limit::Enforced { bytes, .. } => Some(bytes),
            Limit::Pending | Limit::Absent { .. } => None,
        }
    }

    #[must_use]
    pub fn growth(&self) -> Option<&Growth> {
        match &self.limit {
            Limit::Enforced { growth, .. } => growth.as_ref(),
            Limit::Pending | Limit::Absent { .. } => None,
        }
    }

    /// Returns the least that can be requested now. A request that has failed can be taken back.
    pub(crate) fn minimum(&self) -> u64 {
        match self.growth() {
            Some(Growth::Failed { .. }) | None => self.enforced_bytes().unwrap_or(0),
            Some(_) => self.bytes,
        }
    }

    /// Returns why the requested size is not in force, as a phrase that follows the name of the
    /// volume.
    #[must_use]
    pub fn shortfall(&self) -> Option<String> {
        let size = Quantity(self.bytes);
        let growth = match &self.limit {
            Limit::Pending => return None,
            Limit::Absent { why, .. } => {
                return Some(format!("is not limited to {size}: {why}"));
            }
            Limit::Enforced { growth, .. } => growth.as_ref()?,
        };
        Some(match growth {
            Growth::Online => format!("is growing to {size}"),
            Growth::AwaitingJobs => format!("grows to {size} when the jobs that use it have ended"),
            Growth::Offline => format!(
                "is growing to {size}; its services restart, because the node cannot grow it in use"
            ),
            Growth::Failed { why } => format!("could not grow to {size}: {why}"),
        })
    }

    /// Returns the size after a report of the volume's node. `has_jobs`: a job uses the volume.
    pub(crate) fn after(before: Option<&Self>, report: &Report, has_jobs: bool) -> Option<Self> {
        let Some(bytes) = report.limit_bytes else {
            return before.map(|size| size.as_directory(report));
        };
        let (requested, request) = before.map_or((0, 0), |size| (size.bytes, size.request));
        let obstacle = report.obstacle.as_ref().filter(|(of, _)| *of == request);
        let growth = match (before.and_then(Self::growth), obstacle.map(|(_, it)| it)) {
            (Some(failed @ Growth::Failed { .. }), _) => failed.clone(),
            (_, Some(Obstacle::Failed { why })) => Growth::Failed { why: why.clone() },
            (Some(Growth::Offline), _) => Growth::Offline,
            (_, Some(Obstacle::Mounted)) if has_jobs => Growth::AwaitingJobs,
            (_, Some(Obstacle::Mounted)) => Growth::Offline,
            (_, None) => Growth::Online,
        };
        let growth = (bytes < requested).then_some(growth);
        Some(Self {
            bytes: requested.max(bytes),
            limit: Limit::Enforced { bytes, growth },
            request,
        })
    }

    fn as_directory(&self, report: &Report) -> Self {
        let (why, needed_before) = match (&self.limit, report.why_no_limit.as_str()) {
            (Limit::Absent { why, needed_bytes }, _) => (why.as_str(), *needed_bytes),
            (_, "") => ("it was created without a limit", 0),
            (_, why) => (why, 0),
        };
        let used = report.usage.map_or(0, |usage| usage.used_bytes);
        let is_tight = used > self.bytes.max(needed_before) / 100 * WARNING_PERCENT;
        let limit = Limit::Absent {
            why: why.to_owned(),
            needed_bytes: if is_tight { roomy(used) } else { needed_before },
        };
        Self { limit, ..*self }
    }
}
