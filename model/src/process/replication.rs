//! What the leader and a worker exchange about a server of a durable database.
//! docs/adr/0028-standby.md has the safety argument.

pub mod driver;

use fleet_wire::Wire;

use crate::{
    ids::{FrontendId, VolumeId},
    time::Millis,
};

/// The silence of the primary's node after which a standby that receives nothing is promoted. A
/// primary that is cut off drops its clients at about the same time.
pub const FAIL_OVER_AFTER: Millis = Millis::seconds(6);

/// How long a server may take for a query, or to write and flush a small file.
pub const STALL_AFTER: Millis = Millis::seconds(5);

/// One of the two instances of a resource. A resource that is not durable has only a primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub enum Member {
    #[wire(1)]
    Primary,
    #[wire(2)]
    Standby,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Wire)]
pub enum Mode {
    /// The primary does not wait for a standby.
    #[default]
    #[wire(0)]
    Alone,
    /// The primary begins to wait. The standby may still lack earlier commits.
    #[wire(1)]
    Joining,
    /// The standby has every acknowledged commit.
    #[wire(2)]
    InSync,
    /// Like `InSync`, but the clients leave or are dropped, so that the standby also gets the asynchronous commits.
    #[wire(3)]
    Switching,
    /// Like `Alone`, until the new primary accepts writes.
    #[wire(4)]
    Promoting,
    /// The cluster has returned to an earlier state, so either server may be the real primary.
    #[wire(5)]
    Comparing,
}

impl Mode {
    /// Whether a commit waits for the standby.
    #[must_use]
    pub fn waits(self) -> bool {
        matches!(self, Self::Joining | Self::InSync | Self::Switching)
    }

    /// Whether links lead to the primary.
    #[must_use]
    pub fn serves(self) -> bool {
        matches!(self, Self::Alone | Self::Joining | Self::InSync)
    }
}

/// What one server must do. It changes while the server runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub struct Duty {
    #[wire(1)]
    pub member: Member,
    #[wire(2)]
    pub mode: Mode,
    #[wire(3)]
    pub epoch: u64,
    /// The volume of the standby.
    #[wire(4)]
    pub standby: Option<VolumeId>,
    /// It admits no clients, because of a major upgrade.
    #[wire(5)]
    pub is_sealed: bool,
}

impl Duty {
    /// Returns the name of the standby and of its slot, or an empty string. No other copy of the
    /// data ever has this name.
    #[must_use]
    pub fn standby_name(&self) -> String {
        self.standby
            .map(|id| format!("fleet_standby_{id}"))
            .unwrap_or_default()
    }

    /// Whether the server must be, or become, the one that accepts writes.
    #[must_use]
    pub fn leads(&self) -> bool {
        self.member == Member::Primary && self.mode != Mode::Comparing
    }

    /// Returns the settings with which the server starts. After a start, a primary shows commits
    /// that were still waiting for the standby, so it admits no clients yet.
    #[must_use]
    pub fn initial_settings(&self) -> Settings {
        let waits = self.leads() && self.mode.waits();
        Settings {
            awaited: if waits {
                self.standby_name()
            } else {
                String::new()
            },
            admits: self.leads() && self.mode == Mode::Alone && !self.is_sealed,
        }
    }
}

/// The settings that fleet changes in a running server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// `synchronous_standby_names`.
    pub awaited: String,
    /// Whether clients may connect.
    pub admits: bool,
}

/// The connection between the two servers, as one of them sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Wire)]
pub enum Stream {
    #[default]
    #[wire(0)]
    Absent,
    /// The standby copies files, or older WAL.
    #[wire(1)]
    Copying,
    #[wire(2)]
    Live,
    /// The primary has deleted WAL that the standby needs, or a standby of MariaDB cannot apply it.
    #[wire(3)]
    Broken,
}

/// The state of a server after it has carried out the duty of `epoch`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct Condition {
    #[wire(1)]
    pub epoch: u64,
    /// If not, only `obstacle` is known.
    #[wire(2)]
    pub responds: bool,
    /// Why it cannot be part of a synchronous pair.
    #[wire(3)]
    pub obstacle: Option<String>,
    #[wire(4)]
    pub is_writable: bool,
    #[wire(5)]
    pub timeline: u32,
    #[wire(6)]
    pub stream: Stream,
    /// The standby is so close that waiting for it causes no noticeable pause.
    #[wire(7)]
    pub is_near: bool,
    /// Commits wait for the standby, and it has flushed all those that did not.
    #[wire(8)]
    pub is_confirmed: bool,
    /// It runs, but has not completed a write or a query for [`STALL_AFTER`]. `responds` is false.
    #[wire(9)]
    pub is_stalled: bool,
    /// It is stalled because its disk is full, so a short wait does not help.
    #[wire(10)]
    pub lacks_space: bool,
}

impl Condition {
    /// It does not depend on the symptom, so that the leader sees how long it lasts.
    #[must_use]
    pub fn stalled(epoch: u64) -> Self {
        Self {
            epoch,
            is_stalled: true,
            obstacle: Some("a server completes no write; check the disks of its nodes".to_owned()),
            ..Self::default()
        }
    }
}

/// What a worker reports about one server.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Report {
    #[wire(1)]
    pub process: FrontendId,
    #[wire(2)]
    pub condition: Condition,
    /// Of a primary: the WAL that its standby has not replayed.
    #[wire(3)]
    pub lag_bytes: Option<u64>,
}
