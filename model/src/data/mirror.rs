//! Mirrors: second copies of volumes on another node (docs/reference/protection.md).
//!
//! The leader copies the changes in rounds, which are not in the log. After each, the copies equal
//! their sources at one instant, and the mirror's node stores the time at which the round began.
//!
//! The users of the sources run under the [singleton lease](crate::cluster::node::SINGLETONS_STOP_AFTER),
//! so they have ended when their node is lost. The two times bound what a fail-over loses.

use std::collections::BTreeMap;

use fleet_wire::Wire;

use crate::{Time, ids::NodeId, ids::VolumeId, time::Millis};

/// A mirror takes over by itself only if it lacks at most the writes of this time.
pub const MAX_LOSS: Millis = Millis::seconds(60);

/// The shortest time between the starts of two rounds.
pub const ROUND_INTERVAL: Millis = Millis::seconds(5);

/// A round that must pause the users for longer fails.
pub const MAX_PAUSE: Millis = Millis::seconds(2);

/// An older copy is [`Phase::Behind`]. The rest of [`MAX_LOSS`] is the time to notice a lost node,
/// with an election.
pub const MAX_AGE: Millis = Millis::seconds(40);

/// The copies of a resource's volume, or of volumes that must be on one node.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Mirror {
    /// The copy of the first item.
    #[wire(1)]
    pub id: VolumeId,
    #[wire(2)]
    pub items: Vec<Item>,
    #[wire(3)]
    pub phase: Phase,
    /// Why it is not current, if a round has shown that.
    #[wire(4, unhashed)]
    pub failure: Option<String>,
    /// Set when the node of the sources is removed: the time by which their users have ended.
    #[wire(5)]
    pub fenced_at: Option<Time>,
    /// Log index of the last change.
    #[wire(6)]
    pub revision: u64,
    /// A new leader receives heartbeats of the source, but has completed no round. It cannot know when the
    /// copies become older than [`MAX_AGE`].
    #[wire(7)]
    pub is_unconfirmed: bool,
    /// Rounds keep failing on the node of the copies.
    #[wire(8)]
    pub is_broken: bool,
    /// Until it is current: the nodes of the mirrors that it has replaced.
    #[wire(9)]
    pub former_nodes: Vec<NodeId>,
    /// Until it is current: for each copy, the kept volume whose directory it takes over.
    #[wire(10)]
    pub bases: BTreeMap<VolumeId, VolumeId>,
    /// The bases have all writes before this time.
    #[wire(11)]
    pub bases_until: Option<Time>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub struct Item {
    #[wire(1)]
    pub source: VolumeId,
    /// A [temporary](crate::data::volume::Kind::Temporary) volume.
    #[wire(2)]
    pub copy: VolumeId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub enum Phase {
    /// No round has been completed.
    #[wire(1)]
    Filling,
    #[wire(2)]
    Current,
    #[wire(3)]
    Behind,
    /// The node of the sources was lost, or hands them over. The mirror's node completes the last
    /// round and accepts no other, so the mirror ends even if that node returns.
    #[wire(4)]
    Closing {
        #[wire(1)]
        was_current: bool,
    },
    /// It is no longer the mirror of its sources. Its node closes it, and the copies are kept until
    /// another mirror is current.
    #[wire(5)]
    Retired,
}

impl Mirror {
    #[must_use]
    pub fn has_source(&self, volume: VolumeId) -> bool {
        self.items.iter().any(|it| it.source == volume)
    }

    #[must_use]
    pub fn is_closing(&self) -> bool {
        matches!(self.phase, Phase::Closing { .. } | Phase::Retired)
    }
}

/// Returns the time from the start of a round to the start of the next. It keeps the pauses below
/// 5 % of the time, as far as [`MAX_AGE`] allows.
#[must_use]
pub fn interval_after(pause: Millis) -> Millis {
    Millis(pause.0.saturating_mul(20)).clamp(ROUND_INTERVAL, Millis::seconds(25))
}
