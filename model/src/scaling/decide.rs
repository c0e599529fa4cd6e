//! The autoscaling decision for the count of a service, a pure function of its input.

mod internal;
mod queue;
mod step;
mod target;

pub(crate) use self::queue::RECENT;
use super::{ServiceSignals, window::CONNECT_TIME};
use crate::{
    Time,
    app::autoscaling::{
        Cause, Decision, Hold, Limits, Policy, Reading, ScalingHistory, Size, Target,
    },
    time::Millis,
};

/// Everything a decision depends on.
#[derive(Clone, Copy, Debug)]
pub struct DecisionInput<'a> {
    pub policy: Policy,
    pub mode: Mode,
    pub bounds: Limits,
    /// The resources that count as 100 % of a frontend.
    pub size: Size,
    /// The current desired count, including frontends that are starting.
    pub desired: u32,
    /// Healthy frontends.
    pub ready: u32,
    /// When the last of them became healthy. It is needed only soon after an increase.
    pub last_ready: Option<Time>,
    pub history: &'a ScalingHistory,
    /// The recent load measurements of the service.
    pub signals: &'a ServiceSignals,
    /// How complete the CPU and memory usage reports for the ready frontends are.
    pub frontends: Coverage,
    /// How complete the traffic reports of the ingresses are.
    pub ingresses: Coverage,
    /// It applies regardless of the load.
    pub blocker: Option<ScaleDownBlocker>,
    /// Whether any node has CPU left for further frontends.
    pub has_spare_cpu: bool,
    pub now: Time,
}

/// What the policy `target` does besides following its targets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    #[default]
    Plain,
    /// It tries more frontends when requests queue.
    Trials,
    /// The same for a service that is not public.
    InternalTrials,
    /// It stops the last frontend when the external metric stays at 0, and starts it again.
    ToZero,
}

/// How complete the reports from a group of sources are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Coverage {
    /// The number of sources with a recent report.
    pub fresh: u32,
    pub expected: u32,
    /// The time of the first report.
    pub first: Option<Time>,
    /// The time since which no report is missing.
    pub complete_since: Option<Time>,
}

/// A condition that prevents scaling down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScaleDownBlocker {
    /// A rollout is in progress in the environment.
    Rollout,
    /// The release is inactive, but keeps its count so that traffic can be switched back to it.
    Warm { until: Time },
    /// The release has been active for less than the time range that its policy examines before it
    /// scales down.
    RecentlyActivated { until: Time },
}

/// Returns the new count with its reasons.
///
/// The count is always within the bounds. While a relevant sample is missing, it decreases only to
/// meet the maximum.
#[must_use]
pub fn decide(input: &DecisionInput<'_>) -> Decision {
    let to = input.bounds.clamp(input.desired);
    if to != input.desired {
        return input.decision(to, Cause::Bounded, Vec::new());
    }
    if let (Mode::ToZero, 0, Policy::Target(target)) = (input.mode, input.desired, &input.policy) {
        return target::leave_zero(input, target);
    }
    if input.ready == 0 {
        return input.hold(Hold::NothingReady, Vec::new());
    }
    match &input.policy {
        Policy::Step(step) => step::decide(input, step),
        Policy::Target(target) if input.mode == Mode::Trials => queue::decide(input, target),
        Policy::Target(target) if input.mode == Mode::InternalTrials => {
            internal::decide(input, target)
        }
        Policy::Target(target) => target::decide(input, target, None),
    }
}

impl DecisionInput<'_> {
    /// Returns the lowest count to scale down to. It is zero only if a metric that needs no
    /// frontend can scale the service up again.
    fn lowest(&self) -> u32 {
        self.bounds
            .clamp(self.bounds.min.max((self.mode != Mode::ToZero).into()))
    }

    fn decision(&self, to: u32, cause: Cause, mut readings: Vec<Reading>) -> Decision {
        readings.sort_by_key(|reading| (std::cmp::Reverse(reading.desired), reading.signal));
        Decision {
            at: self.now,
            from: self.desired,
            to,
            cause,
            policy: self.policy.kind(),
            bounds: self.bounds,
            ready: self.ready,
            unreported: self.unreported(),
            readings,
            queueing: None,
        }
    }

    /// Returns the number of ready frontends without a recent report.
    fn unreported(&self) -> u32 {
        self.ready.saturating_sub(self.frontends.fresh)
    }

    fn hold(&self, hold: Hold, readings: Vec<Reading>) -> Decision {
        self.decision(self.desired, Cause::Held(hold), readings)
    }

    fn grow(&self, needed: u32, readings: Vec<Reading>) -> Decision {
        let to = self.bounds.clamp(needed);
        if to <= self.desired {
            return self.hold(Hold::AtMaximum, readings);
        }
        self.decision(to, Cause::Grew, readings)
    }

    fn shrink(&self, needed: u32, readings: Vec<Reading>) -> Decision {
        let to = needed.max(self.lowest());
        if to >= self.desired {
            return self.hold(Hold::Steady, readings);
        }
        if let Some(blocker) = self.blocker {
            return self.hold(blocker.hold(self.now), readings);
        }
        if self.signals.over(Target::SLOW_WINDOW, self.now).waiting_ms > 0 {
            return self.hold(Hold::Overloaded, readings);
        }
        self.decision(to, Cause::Shrank, readings)
    }

    /// Returns a hold until `wait` has passed after `since`. A time in the future, from a clock
    /// that was ahead, counts as now.
    fn hold_until_elapsed(&self, since: Option<Time>, wait: Millis) -> Option<Hold> {
        let remaining = Millis(wait.0.saturating_sub(self.now.since(since?).0));
        (remaining.0 > 0).then_some(Hold::Grace { remaining })
    }

    /// Returns a hold if the usage samples in `window` are too incomplete to scale down.
    fn usage_hold(&self, window: Millis) -> Option<Hold> {
        let Coverage {
            fresh, expected, ..
        } = self.frontends;
        // Within `CONNECT_TIME` of the first report, other nodes may still be connecting, so their
        // reports do not count as missing yet.
        if self.frontends.age(self.now) < CONNECT_TIME {
            return self
                .frontends
                .incomplete(CONNECT_TIME.max(window), self.now);
        }
        if fresh < expected.max(self.ready) {
            let expected = expected.max(self.ready);
            return Some(Hold::MissingFrontendReports {
                reported: fresh,
                expected,
            });
        }
        self.frontends.incomplete(window, self.now)
    }

    /// Returns a hold if the traffic samples in `window` are too incomplete to scale down.
    fn traffic_hold(&self, window: Millis) -> Option<Hold> {
        let Coverage {
            fresh, expected, ..
        } = self.ingresses;
        if self.ingresses.age(self.now) < CONNECT_TIME {
            return self
                .ingresses
                .incomplete(CONNECT_TIME.max(window), self.now);
        }
        if fresh < expected || expected == 0 {
            return Some(Hold::MissingIngressReports {
                reported: fresh,
                expected,
            });
        }
        self.ingresses.incomplete(window, self.now)
    }
}

impl ScaleDownBlocker {
    fn hold(self, now: Time) -> Hold {
        match self {
            Self::Rollout => Hold::Rollout,
            Self::Warm { until } => Hold::Warm {
                remaining: until.since(now),
            },
            Self::RecentlyActivated { until } => Hold::Filling {
                remaining: until.since(now),
            },
        }
    }
}

impl Coverage {
    /// Returns the coverage of the external metric: a number that the app provides, such as the
    /// length of a queue.
    pub(crate) fn of_external(signals: &ServiceSignals, now: Time) -> Self {
        Self {
            fresh: signals.external.is_fresh(now).into(),
            expected: 1,
            first: signals.external.first,
            complete_since: signals.external.complete_since,
        }
    }

    /// Returns the time since the first sample.
    fn age(&self, now: Time) -> Millis {
        self.first.map_or(Millis(0), |first| now.since(first))
    }

    /// Returns a hold if `window` is not yet filled or has a gap.
    fn incomplete(&self, window: Millis, now: Time) -> Option<Hold> {
        let remaining = |since: Option<Time>| {
            let age = since.map_or(Millis(0), |since| now.since(since));
            Some(Millis(window.0.saturating_sub(age.0))).filter(|remaining| remaining.0 > 0)
        };
        if let Some(remaining) = remaining(self.first) {
            return Some(Hold::Filling { remaining });
        }
        remaining(self.complete_since).map(|remaining| Hold::Gap { remaining })
    }
}
