//! Rollouts: one activation, deactivation or promotion under way.

use std::sync::Arc;

use fleet_wire::{Wire, with};
use imbl::OrdMap;

use crate::{
    State, Time,
    environment::Previous,
    ids::{EnvironmentKey, LoadedKey, ReleaseId, RolloutId, ServiceName},
    time::Millis,
};

/// A change of the active release, under way or ended. An environment has one at most; the last one
/// is kept so that whoever waits for it learns how it ended.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Rollout {
    #[wire(1)]
    pub id: RolloutId,
    #[wire(2)]
    pub environment: EnvironmentKey,
    /// `None`: a deactivation.
    #[wire(3)]
    pub incoming: Option<ReleaseId>,
    #[wire(4)]
    pub outgoing: Option<ReleaseId>,
    #[wire(flatten, with = strategy_or_switch)]
    pub strategy: Strategy,
    #[wire(5)]
    pub phase: Phase,
    #[wire(6)]
    pub started: Time,
    /// Who requested it; empty at format level 1.
    #[wire(1160)]
    pub user: Arc<str>,
    /// When `phase` began.
    #[wire(7)]
    pub since: Time,
    /// Still Warming, Rolling or Reverting at this moment: it fails.
    #[wire(8)]
    pub deadline: Time,
    /// Log index of the last change.
    #[wire(9)]
    pub revision: u64,
}

/// How traffic gets from the outgoing release to the incoming one (docs/rollout.md).
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum Strategy {
    /// One committed pointer moves between two releases that both stand (`activate`).
    #[wire(10)]
    Switch {
        /// Frontends the incoming release had before it was warmed up, of each service.
        #[wire(1)]
        before: OrdMap<ServiceName, u32>,
    },
    /// Frontends are replaced a few at a time, and both releases serve meanwhile (`promote`).
    #[wire(11)]
    Roll(Roll),
}

/// A rollout that was stored without a strategy is a switch.
mod strategy_or_switch {
    use fleet_wire::{Fields, OneOf, Result, Wire, Writer};

    use super::{OrdMap, Strategy};

    pub(super) fn write(strategy: &Strategy, out: &mut Writer) {
        strategy.write_fields(out);
    }

    pub(super) fn read(fields: &Fields<'_>) -> Result<Strategy> {
        let before = OrdMap::new();
        Ok(Strategy::find(fields)?.unwrap_or(Strategy::Switch { before }))
    }
}

/// What a promotion aims at, and what it returns to.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Roll {
    /// Frontends of each service of the incoming release when it is through.
    #[wire(1)]
    pub targets: OrdMap<ServiceName, u32>,
    /// Frontends the outgoing release had when it began.
    #[wire(2)]
    pub outgoing: OrdMap<ServiceName, u32>,
    /// How many of them autoscaling added since.
    #[wire(flatten)]
    pub autoscaled: AutoscaledCounts,
    /// Frontends the incoming release had: it was loaded before, and is RUNNING again after a
    /// reversal. `None`: the promotion loaded it.
    #[wire(3, with = with::wrapped)]
    pub incoming: Option<OrdMap<ServiceName, u32>>,
    /// What was active before the outgoing release.
    #[wire(4)]
    pub previous: Previous,
    /// Failures of frontends of the outgoing release in the time a guard lasts before it began: so
    /// much does not speak against the incoming one.
    #[wire(5)]
    pub tolerated_failures: u32,
    /// The services whose old frontends stay on standby, each with the number of new frontends that
    /// take over its traffic. Empty at format level 1.
    #[wire(6)]
    pub standby: OrdMap<ServiceName, u32>,
    /// A rollback to a release that ran well: it has no guard period.
    #[wire(7)]
    pub known_good: bool,
}

/// What autoscaling added to the counts of a promotion under way. They are wanted like the others,
/// but the promotion neither waits for them nor keeps old frontends for them: a cluster that has no
/// room for more must not hold it up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct AutoscaledCounts {
    /// Of [`Roll::targets`].
    #[wire(300)]
    pub targets: OrdMap<ServiceName, u32>,
    /// Of [`Roll::outgoing`].
    #[wire(301)]
    pub outgoing: OrdMap<ServiceName, u32>,
}

/// docs/rollout.md has a picture of each strategy.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum Phase {
    /// The incoming release is brought to the count of the outgoing one.
    #[wire(1)]
    Warming,
    /// The pointer moved with route table `generation`; not every live ingress has confirmed it.
    #[wire(2)]
    Switching { route_version: u64 },
    /// Every live ingress confirmed; requests sent to the outgoing release before are ending.
    #[wire(3)]
    Draining { route_version: u64 },
    /// Frontends are being replaced, both releases serve.
    #[wire(6)]
    Rolling,
    /// The incoming release has taken over, and is watched.
    #[wire(7)]
    Guarding {
        #[wire(1)]
        route_version: u64,
        #[wire(2)]
        until: Time,
    },
    /// The outgoing release is being brought back.
    #[wire(8)]
    Reverting { reason: String },
    #[wire(4)]
    Complete { route_version: u64 },
    #[wire(5)]
    Failed { reason: String },
}

impl Phase {
    #[must_use]
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Warming => "Warming",
            Self::Switching { .. } => "Switching",
            Self::Draining { .. } => "Draining",
            Self::Rolling => "Rolling",
            Self::Guarding { .. } => "Guarding",
            Self::Reverting { .. } => "Reverting",
            Self::Complete { .. } => "Complete",
            Self::Failed { .. } => "Failed",
        }
    }

    /// The transition table. An activation can fail without harm up to the switch and not after it;
    /// a promotion can be reversed until it is complete.
    #[must_use]
    pub fn may_become(&self, next: &Self) -> bool {
        match (self, next) {
            (Self::Warming, Self::Switching { .. } | Self::Failed { .. }) => true,
            (Self::Switching { route_version: a }, Self::Draining { route_version: b })
            // Nothing was in flight when the last confirmation came.
            | (Self::Switching { route_version: a }, Self::Complete { route_version: b })
            | (Self::Draining { route_version: a }, Self::Complete { route_version: b })
            | (Self::Guarding { route_version: a, .. }, Self::Complete { route_version: b }) => a == b,
            (Self::Rolling, Self::Guarding { .. } | Self::Reverting { .. })
            | (Self::Guarding { .. }, Self::Reverting { .. })
            | (Self::Reverting { .. }, Self::Failed { .. }) => true,
            _ => false,
        }
    }

    #[must_use]
    pub fn has_ended(&self) -> bool {
        matches!(self, Self::Complete { .. } | Self::Failed { .. })
    }

    /// Whether both releases of a promotion serve the environment's own hosts.
    #[must_use]
    pub fn shares_traffic(&self) -> bool {
        matches!(
            self,
            Self::Rolling | Self::Guarding { .. } | Self::Reverting { .. }
        )
    }

    /// The generation of the switch, once it happened.
    #[must_use]
    pub fn route_version(&self) -> Option<u64> {
        match self {
            Self::Switching { route_version }
            | Self::Draining { route_version }
            | Self::Guarding { route_version, .. }
            | Self::Complete { route_version } => Some(*route_version),
            Self::Warming | Self::Rolling | Self::Reverting { .. } | Self::Failed { .. } => None,
        }
    }
}

impl Rollout {
    #[must_use]
    pub fn incoming_key(&self) -> Option<LoadedKey> {
        self.incoming.as_ref().map(|release| self.key(release))
    }

    #[must_use]
    pub fn outgoing_key(&self) -> Option<LoadedKey> {
        self.outgoing.as_ref().map(|release| self.key(release))
    }

    #[must_use]
    pub fn roll(&self) -> Option<&Roll> {
        match &self.strategy {
            Strategy::Roll(roll) => Some(roll),
            Strategy::Switch { .. } => None,
        }
    }

    /// The guard period of this promotion. The first release has nothing to go back to.
    #[must_use]
    pub fn guard(&self, state: &State) -> Millis {
        let guarded = self.outgoing.is_some() && self.roll().is_some_and(|roll| !roll.known_good);
        let environment = state.environments.get(&self.environment);
        environment
            .filter(|_| guarded)
            .map_or(Millis(0), |environment| environment.settings.guard)
    }

    /// Whether it is in progress and not being reversed.
    #[must_use]
    pub fn advances(&self) -> bool {
        !self.phase.has_ended() && !matches!(self.phase, Phase::Reverting { .. })
    }

    /// Whether a release takes part in a promotion that is under way.
    #[must_use]
    pub fn concerns(&self, release: &ReleaseId) -> bool {
        self.phase.shares_traffic()
            && (self.incoming.as_ref() == Some(release) || self.outgoing.as_ref() == Some(release))
    }

    /// Whether this is the promotion that somebody means who asks for `release` again, having lost
    /// sight of it: under way, going back, or over with the release still `active`.
    #[must_use]
    pub fn is_promotion_of(&self, release: &ReleaseId, active: Option<&ReleaseId>) -> bool {
        let stands = match self.phase {
            Phase::Complete { .. } => active == Some(release),
            Phase::Failed { .. } => false,
            _ => true,
        };
        self.roll().is_some() && self.incoming.as_ref() == Some(release) && stands
    }

    /// The release whose frontends a promotion is taking away just now.
    #[must_use]
    pub fn shrinking_release(&self) -> Option<&ReleaseId> {
        match self.phase {
            Phase::Rolling | Phase::Guarding { .. } => self.outgoing.as_ref(),
            Phase::Reverting { .. } => self.incoming.as_ref(),
            _ => None,
        }
    }

    fn key(&self, release: &ReleaseId) -> LoadedKey {
        LoadedKey {
            environment: self.environment.clone(),
            release: release.clone(),
        }
    }
}

/// How long an activation may warm, a promotion roll, and its reversal last.
pub const DEADLINE: Millis = Millis::seconds(600);

/// How long a silent ingress may hold back the stop of frontends it might still send to: the
/// rollback window, after which its machine is taken for gone.
pub const SILENT_INGRESS_HOLD: Millis = Millis::seconds(15 * 60);
