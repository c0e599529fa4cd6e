//! Scaling decisions and their history.
//!
//! There are two policies. `target` divides the total load by a target per frontend. `step` adds or
//! removes frontends when CPU use crosses a threshold.

use std::mem::discriminant;

use fleet_wire::Wire;
use imbl::Vector;

use super::{PolicyKind, Queueing, Size};
use crate::{Time, app::autoscaling::Limits, time::Millis};

/// A decision about the count of a service, with the numbers that explain it.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Decision {
    #[wire(1)]
    pub at: Time,
    /// The desired count before.
    #[wire(2)]
    pub from: u32,
    /// The new desired count.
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
    /// The ready frontends without a recent report. The `target` policy extrapolates their load
    /// from the others.
    #[wire(300)]
    pub unreported: u32,
    /// The readings, highest desired count first.
    #[wire(8)]
    pub readings: Vec<Reading>,
    /// The new value of [`ScalingHistory::queueing`], if that changes.
    #[wire(9)]
    pub queueing: Option<Queueing>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub enum Cause {
    /// The load needs more frontends.
    #[wire(1)]
    Grew,
    /// The load needs fewer frontends.
    #[wire(2)]
    Shrank,
    /// The count was outside of its bounds.
    #[wire(3)]
    Bounded,
    /// Requests queue, so a trial begins. The latency of an internal service is not known, and 0.
    #[wire(4)]
    Queued { latency: Millis },
    /// The frontends of a trial are removed.
    #[wire(5)]
    DidNotHelp,
    #[wire(flatten)]
    Held(Hold),
}

/// Why a count is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub enum Hold {
    /// The count matches the load.
    #[wire(10)]
    Steady,
    /// The load needs more than the maximum.
    #[wire(11)]
    AtMaximum,
    /// The wait after the last change is not over: `grace-period` of the policy `step`, or
    /// `cooldown` of the policy `target`.
    #[wire(12)]
    Grace { remaining: Millis },
    /// A rollout prevents scaling down.
    #[wire(13)]
    Rollout,
    /// The release is inactive, but keeps its count so that traffic can be switched back to it.
    #[wire(14)]
    Warm { remaining: Millis },
    /// The metrics windows are not filled yet, because the leader or the service is new, or the
    /// release was activated recently.
    #[wire(15)]
    Filling { remaining: Millis },
    /// Some frontends have no recent report.
    #[wire(16)]
    MissingFrontendReports {
        #[wire(1)]
        reported: u32,
        #[wire(2)]
        expected: u32,
    },
    /// Some ingresses have no recent report.
    #[wire(17)]
    MissingIngressReports {
        #[wire(1)]
        reported: u32,
        #[wire(2)]
        expected: u32,
    },
    /// The window has missing or implausible samples.
    #[wire(18)]
    Gap { remaining: Millis },
    /// No frontend is ready.
    #[wire(19)]
    NothingReady,
    /// The policy has no target that applies to this service.
    #[wire(20)]
    NoTarget,
    /// The external metric has no recent value.
    #[wire(2400)]
    MissingExternalMetric,
    /// The effect of the added frontends on a queue is not known yet.
    #[wire(21)]
    Growing,
    /// A trial has shown that one frontend serves this many requests per second, in thousandths.
    #[wire(22)]
    Helped { capacity: u64 },
    /// A trial has failed, and the next one waits.
    #[wire(23)]
    LimitElsewhere { remaining: Millis },
    #[wire(24)]
    QueueAtMaximum,
    /// No node can take the further frontends that the load needs.
    #[wire(25)]
    NoRoom {
        #[wire(1)]
        frontends: u32,
        /// Their memory together; 0 if something else is missing.
        #[wire(2)]
        memory_bytes: u64,
    },
    /// Requests wait or are refused, so the count does not fall.
    #[wire(26)]
    Overloaded,
}

impl Cause {
    /// Whether two causes are equal apart from their numbers.
    #[must_use]
    pub fn is_same_kind(self, other: Self) -> bool {
        match (self, other) {
            (Self::Held(a), Self::Held(b)) => discriminant(&a) == discriminant(&b),
            (a, b) => a == b,
        }
    }
}

/// A metric that autoscaling can follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Wire)]
pub enum Signal {
    /// In percent of the CPU that is reserved for a frontend, or of one core if none is.
    #[wire(1)]
    Cpu,
    /// In percent of the memory that is reserved for a frontend.
    #[wire(2)]
    Memory,
    /// Requests per second that the ingresses send to frontends.
    #[wire(3)]
    Requests,
    /// Requests in flight.
    #[wire(4)]
    InFlight,
    /// The number that the app provides (`scale.targets.external`).
    #[wire(2400)]
    External,
}

impl Signal {
    pub const ALL: [Self; 5] = [
        Self::Cpu,
        Self::Memory,
        Self::Requests,
        Self::InFlight,
        Self::External,
    ];

    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Cpu => "cpu",
            Self::Memory => "memory",
            Self::Requests => "requests",
            Self::InFlight => "in flight",
            Self::External => "external",
        }
    }

    /// Returns the suffix for its values.
    #[must_use]
    pub fn unit(self) -> &'static str {
        match self {
            Self::Cpu | Self::Memory => " %",
            Self::Requests => "/s",
            Self::InFlight | Self::External => "",
        }
    }

    /// Returns the numerator and denominator that convert an amount per millisecond to thousandths
    /// of the signal's unit; `None` for memory if `size` has none.
    pub(crate) fn unit_ratio(self, size: Size) -> Option<(u128, u128)> {
        Some(match self {
            // usec / ms gives millicores.
            Self::Cpu => (100_000, u128::from(size.cpu_millicores.max(1))),
            Self::Memory => (
                100_000,
                u128::from(size.memory_bytes?.div_ceil(1024).max(1)),
            ),
            Self::Requests => (1_000_000, 1),
            Self::InFlight => (1000, 1),
            Self::External => (1, 1),
        })
    }
}

/// The value of one signal in one window, with its target or threshold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub struct Reading {
    #[wire(1)]
    pub signal: Signal,
    #[wire(2)]
    pub window: Millis,
    /// In thousandths of the signal's unit. With the policy `target` it is the sum over all
    /// frontends; with the policy `step` it is their mean.
    #[wire(3)]
    pub value: u64,
    /// In thousandths: the target of one frontend, or the threshold.
    #[wire(4)]
    pub limit: u64,
    /// The count that this reading needs, before bounds are applied.
    #[wire(5)]
    pub desired: u32,
}

/// The scaling history of one service of a loaded release.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct ScalingHistory {
    /// When autoscaling last increased the count.
    #[wire(1)]
    pub grew: Option<Time>,
    /// When autoscaling last decreased the count.
    #[wire(2)]
    pub shrank: Option<Time>,
    /// When a user last set the count.
    #[wire(3)]
    pub manually_set_at: Option<Time>,
    /// The last decisions, oldest first.
    #[wire(4)]
    pub decisions: Vector<Decision>,
    /// `None` before the first trial.
    #[wire(5)]
    pub queueing: Option<Queueing>,
}

/// The number of decisions kept per service.
pub const KEPT_DECISIONS: usize = 20;

impl ScalingHistory {
    /// Returns the time of the last manual or automatic change.
    #[must_use]
    pub fn changed(&self) -> Option<Time> {
        self.grew.max(self.shrank).max(self.manually_set_at)
    }

    /// Whether a user has set the count since autoscaling last changed it.
    #[must_use]
    pub fn is_manual(&self) -> bool {
        self.manually_set_at > self.grew.max(self.shrank)
    }

    #[must_use]
    pub fn last(&self) -> Option<&Decision> {
        self.decisions.back()
    }

    /// Adds a decision, and removes the oldest above the limit.
    pub fn record(&mut self, decision: Decision) {
        match decision.to.cmp(&decision.from) {
            std::cmp::Ordering::Greater => self.grew = Some(decision.at),
            std::cmp::Ordering::Less => self.shrank = Some(decision.at),
            std::cmp::Ordering::Equal => {}
        }
        self.queueing = decision.queueing.or(self.queueing);
        while self.decisions.len() >= KEPT_DECISIONS {
            self.decisions.pop_front();
        }
        self.decisions.push_back(decision);
    }

    /// Whether a decision is committed to the history. Changes always are. A hold is recorded only
    /// if its reason is new, and at most once a minute. [`Hold::Steady`] is recorded only after
    /// another kind of hold. Holds that end by themselves within moments never are.
    #[must_use]
    pub fn should_record(&self, decision: &Decision) -> bool {
        let (Cause::Held(hold), None) = (decision.cause, decision.queueing) else {
            return true;
        };
        let last = self.last();
        let is_routine = matches!(
            hold,
            Hold::Steady | Hold::Filling { .. } | Hold::NothingReady | Hold::Growing
        );
        match last {
            None => !is_routine,
            Some(last) => {
                let was_blocked = match last.cause {
                    Cause::Held(Hold::Steady | Hold::Helped { .. }) => false,
                    cause => matches!(cause, Cause::Held(_) | Cause::DidNotHelp),
                };
                let interval_passed = decision.at.since(last.at) >= MIN_HOLD_INTERVAL;
                let is_new = !last.cause.is_same_kind(decision.cause);
                interval_passed && is_new && (was_blocked && hold == Hold::Steady || !is_routine)
            }
        }
    }
}

/// The minimum time from the last recorded decision to a recorded hold.
const MIN_HOLD_INTERVAL: Millis = Millis::seconds(60);
