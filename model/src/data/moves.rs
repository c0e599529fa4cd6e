//! Moves: copying volumes to another node while they are in use (docs/reference/data.md).
//!
//! The data is copied into temporary volumes, in passes that send only what has changed. Then the
//! users stop, a final pass makes the copies exact, and one command replaces the volumes with them.
//! Until that command, a failure changes nothing. A move has at most one pause, so a copy that has
//! had its final pass can never be older than its source.

use std::{collections::BTreeMap, fmt};

use fleet_wire::Wire;

pub use crate::ids::MoveId;
use crate::{
    Time,
    data::resource::ResourceKey,
    ids::{EnvironmentKey, NodeId, ResourceName, VolumeId},
    time::Millis,
};

/// How long an ingress lets a request wait during a pause. Proxies and browsers rarely wait longer.
pub const HOLD_TIMEOUT: Millis = Millis::seconds(60);

/// The time from the start of a pause to the switch. It covers the slowest stop of a database
/// (60 s), an election, and a final pass.
pub const PAUSE_DEADLINE: Millis = Millis::seconds(300);

/// The move of a resource's data, or of volumes that must be on one node.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Move {
    #[wire(1)]
    pub id: MoveId,
    #[wire(2)]
    pub environment: EnvironmentKey,
    /// The resource whose volume is the only item. `None` for the volumes of services.
    #[wire(3)]
    pub resource: Option<ResourceName>,
    /// There is at least one.
    #[wire(4)]
    pub items: Vec<Item>,
    #[wire(5)]
    pub from: Location,
    #[wire(6)]
    pub to: Location,
    /// It is one of the moves that empty `from` for a drain or a leave. They are cancelled together.
    #[wire(7)]
    pub evacuates: bool,
    #[wire(8)]
    pub phase: Phase,
    /// When `phase` began.
    #[wire(9)]
    pub since: Time,
    /// When the copies were first ready for the pause, but something delayed it.
    #[wire(10)]
    pub delayed_since: Option<Time>,
    #[wire(11)]
    pub paused_at: Option<Time>,
    /// The number of consecutive passes that were interrupted.
    #[wire(12)]
    pub interruptions: u32,
    /// The copies have replaced their sources.
    #[wire(13)]
    pub switched: bool,
    /// Why it was given up, or after the switch, why the users have not started.
    #[wire(14, unhashed)]
    pub failure: Option<String>,
    /// Log index of the last change.
    #[wire(15)]
    pub revision: u64,
    /// Set for the handover in a shutdown. The copies are those of this mirror, whose rounds take the
    /// place of the passes. They stay with the mirror if the move fails.
    #[wire(16)]
    pub mirror: Option<VolumeId>,
}

/// A node, with its name for messages after its removal.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Location {
    #[wire(1)]
    pub node: NodeId,
    #[wire(2)]
    pub name: String,
}

/// One volume of a [`Move`].
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Item {
    #[wire(1)]
    pub name: String,
    #[wire(2)]
    pub source: VolumeId,
    /// A [temporary](crate::data::volume::Kind::Temporary) volume until the switch.
    #[wire(3)]
    pub copy: VolumeId,
}

/// The phases of a move, in order. The pause lasts from `Holding` to `Starting`. A failure leads to
/// `Starting` during the pause, and to `Ended` before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub enum Phase {
    /// It waits for its turn, or for something that the pause would disturb.
    #[wire(1)]
    Waiting,
    /// The leader copies the data while it is in use.
    #[wire(2)]
    Copying {
        /// The number of finished passes.
        #[wire(1)]
        passes: u32,
        /// The duration of the last one.
        #[wire(2)]
        last: Millis,
    },
    /// From this version of the route table, ingresses hold new requests. Those in flight finish.
    #[wire(3)]
    Holding { route_version: u64 },
    #[wire(4)]
    Stopping,
    /// Workers have confirmed that all users have ended. The leader runs the final pass.
    #[wire(5)]
    Finishing,
    /// The users start again, on the copies after a switch, and otherwise on the sources.
    #[wire(6)]
    Starting,
    #[wire(7)]
    Ended,
}

/// What the leader knows about disks when a move is requested. An unknown value prevents no move.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct Space {
    /// The bytes that volumes can still take on each node.
    #[wire(1)]
    pub free: BTreeMap<NodeId, u64>,
    /// The bytes that the files of each volume take.
    #[wire(2)]
    pub used: BTreeMap<VolumeId, u64>,
}

impl Move {
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.phase != Phase::Ended
    }

    /// Whether it has neither switched nor failed, so that its copies are temporary volumes.
    #[must_use]
    pub fn is_undecided(&self) -> bool {
        !matches!(self.phase, Phase::Starting | Phase::Ended)
    }

    /// Whether no user of the data may start.
    #[must_use]
    pub fn blocks_users(&self) -> bool {
        matches!(
            self.phase,
            Phase::Holding { .. } | Phase::Stopping | Phase::Finishing
        )
    }

    /// Whether ingresses let requests wait for [`HOLD_TIMEOUT`].
    #[must_use]
    pub fn holds_requests(&self) -> bool {
        self.blocks_users() || self.phase == Phase::Starting
    }

    #[must_use]
    pub fn has_source(&self, volume: VolumeId) -> bool {
        self.items.iter().any(|item| item.source == volume)
    }

    /// Returns the volumes that have the data now.
    pub fn volumes(&self) -> impl Iterator<Item = VolumeId> {
        self.items.iter().map(|item| match self.switched {
            true => item.copy,
            false => item.source,
        })
    }

    #[must_use]
    pub fn resource_key(&self) -> Option<ResourceKey> {
        Some(ResourceKey::new(&self.environment, self.resource.clone()?))
    }

    /// Returns the result of a move that has switched or failed, as a sentence.
    #[must_use]
    pub fn outcome(&self) -> String {
        let (from, to) = (&self.from.name, &self.to.name);
        match (self.switched, &self.failure) {
            (true, None) => format!("moved {self} from node {from} to node {to}"),
            (true, Some(problem)) => format!("moved {self} to node {to}, but {problem}"),
            (false, reason) => format!(
                "did not move {self} to node {to}: {}; the data stays on node {from}",
                reason.as_deref().unwrap_or_default()
            ),
        }
    }
}

/// Names the data: `resource main`, `volume uploads` or `volumes uploads, cache`.
impl fmt::Display for Move {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = self.items.iter().map(|item| item.name.as_str());
        f.write_str(&name_data(self.resource.is_some(), names))
    }
}

pub(crate) fn name_data<'a>(is_resource: bool, names: impl Iterator<Item = &'a str>) -> String {
    let names: Vec<&str> = names.collect();
    let kind = match (is_resource, names.len()) {
        (true, _) => "resource",
        (false, 1) => "volume",
        (false, _) => "volumes",
    };
    format!("{kind} {}", names.join(", "))
}
