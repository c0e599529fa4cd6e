//! Decisions about counts, with the numbers they were reached by, and what is remembered of them.

use fleet_wire::Wire;
use imbl::Vector;

use super::PolicyKind;
use crate::{Time, environment::Limits, time::Millis};

/// What was decided about the count of a service, and everything that is needed to say why.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Decision {
    #[wire(1)]
    pub at: Time,
    /// The count that was wanted before.
    #[wire(2)]
    pub from: u32,
    /// The count that is wanted now.
    #[wire(3)]
    pub to: u32,
    #[wire(4)]
    pub cause: Cause,
    #[wire(5)]
    pub policy: PolicyKind,
    #[wire(6)]
    pub bounds: Limits,
    /// Healthy frontends.
    #[wire(7)]
    pub ready: u32,
    /// Those of them that nobody heard of lately: `target` grows as if they did what the others do.
    #[wire(300)]
    pub unreported: u32,
    /// What was measured and what it asked for, the most demanding first.
    #[wire(8)]
    pub readings: Vec<Reading>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub enum Cause {
    /// The load asks for more.
    #[wire(1)]
    Grew,
    /// The load asks for less.
    #[wire(2)]
    Shrank,
    /// The count was outside of its bounds.
    #[wire(3)]
    Bounded,
    #[wire(flatten)]
    Held(Hold),
}

/// Why a count stays as it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub enum Hold {
    /// The load asks for nothing else.
    #[wire(10)]
    Steady,
    /// The load asks for more than the maximum.
    #[wire(11)]
    AtMaximum,
    /// The grace period or the cooldown since the last change is not over.
    #[wire(12)]
    Grace { remaining: Millis },
    /// Fewer would do, and no frontend leaves while a rollout is under way.
    #[wire(13)]
    Rollout,
    /// Fewer would do, and the release is kept warm for this long, to be switched to at once.
    #[wire(14)]
    Warm { remaining: Millis },
    /// The windows are not filled: the leader is new, or the service is.
    #[wire(15)]
    Filling { remaining: Millis },
    /// Not every frontend was heard of lately.
    #[wire(16)]
    MissingFrontendReports {
        #[wire(1)]
        reported: u32,
        #[wire(2)]
        expected: u32,
    },
    /// Not every ingress was heard of lately.
    #[wire(17)]
    MissingIngressReports {
        #[wire(1)]
        reported: u32,
        #[wire(2)]
        expected: u32,
    },
    /// Something was missing or made no sense within the window; it is whole again in this time.
    #[wire(18)]
    Gap { remaining: Millis },
    /// No frontend is ready that could be measured.
    #[wire(19)]
    NothingReady,
    /// The policy has no target, or none that can be measured of this service.
    #[wire(20)]
    NoTarget,
}

impl Hold {
    /// Whether two holds are the same but for their numbers.
    #[must_use]
    pub fn is_same_kind(self, other: Self) -> bool {
        std::mem::discriminant(&self) == std::mem::discriminant(&other)
    }
}

impl Cause {
    /// Whether two causes are the same but for their numbers.
    #[must_use]
    pub fn is_same_kind(self, other: Self) -> bool {
        match (self, other) {
            (Self::Held(a), Self::Held(b)) => a.is_same_kind(b),
            (a, b) => a == b,
        }
    }
}

/// What the count may follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Wire)]
pub enum Signal {
    /// In percent of a frontend's request.
    #[wire(1)]
    Cpu,
    /// In percent of a frontend's request.
    #[wire(2)]
    Memory,
    /// Sent, a second.
    #[wire(3)]
    Requests,
    /// Requests in flight.
    #[wire(4)]
    InFlight,
}

impl Signal {
    pub const ALL: [Self; 4] = [Self::Cpu, Self::Memory, Self::Requests, Self::InFlight];

    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Cpu => "cpu",
            Self::Memory => "memory",
            Self::Requests => "requests",
            Self::InFlight => "in flight",
        }
    }

    /// Behind its numbers.
    #[must_use]
    pub fn unit(self) -> &'static str {
        match self {
            Self::Cpu | Self::Memory => " %",
            Self::Requests => "/s",
            Self::InFlight => "",
        }
    }
}

/// One signal over one window, against what it is held to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub struct Reading {
    #[wire(1)]
    pub signal: Signal,
    #[wire(2)]
    pub window: Millis,
    /// In thousandths of the signal's unit: of `target` the sum over all frontends, of `step` the
    /// mean of them.
    #[wire(3)]
    pub value: u64,
    /// In thousandths: the target of one frontend, or the threshold.
    #[wire(4)]
    pub limit: u64,
    /// The count it asks for, before bounds.
    #[wire(5)]
    pub desired: u32,
}

/// What is remembered of the counts of one service of a loaded release.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct ScalingHistory {
    #[wire(1)]
    pub grew: Option<Time>,
    #[wire(2)]
    pub shrank: Option<Time>,
    /// When somebody last set the count.
    #[wire(3)]
    pub set: Option<Time>,
    /// The last decisions, oldest first.
    #[wire(4)]
    pub decisions: Vector<Decision>,
}

/// How many decisions are remembered of each service.
pub const KEPT_DECISIONS: usize = 20;

impl ScalingHistory {
    /// The last change of the count, whoever made it.
    #[must_use]
    pub fn changed(&self) -> Option<Time> {
        self.grew.max(self.shrank).max(self.set)
    }

    #[must_use]
    pub fn last(&self) -> Option<&Decision> {
        self.decisions.back()
    }

    /// Remembers a decision.
    pub fn record(&mut self, decision: Decision) {
        match decision.to.cmp(&decision.from) {
            std::cmp::Ordering::Greater => self.grew = Some(decision.at),
            std::cmp::Ordering::Less => self.shrank = Some(decision.at),
            std::cmp::Ordering::Equal => {}
        }
        while self.decisions.len() >= KEPT_DECISIONS {
            self.decisions.pop_front();
        }
        self.decisions.push_back(decision);
    }

    /// Whether a decision is worth a line of history: it changes something, or the count stays for
    /// another reason than before, and then at most once a minute. That nothing is to be done is
    /// told only behind an obstacle.
    #[must_use]
    pub fn should_record(&self, decision: &Decision) -> bool {
        let Cause::Held(hold) = decision.cause else {
            return true;
        };
        let last = self.last();
        let quiet = matches!(
            hold,
            Hold::Steady | Hold::Filling { .. } | Hold::NothingReady
        );
        match last {
            None => !quiet,
            Some(last) => {
                let obstacle = matches!(last.cause, Cause::Held(before) if before != Hold::Steady);
                let rested = decision.at.since(last.at) >= BETWEEN_HOLDS;
                let news = !last.cause.is_same_kind(decision.cause);
                rested && news && (obstacle && hold == Hold::Steady || !quiet)
            }
        }
    }
}

/// Decisions that change nothing are told at most this often.
const BETWEEN_HOLDS: Millis = Millis::seconds(60);
