//! Autoscaling: computes the count of a service from the metrics of its frontends and of the
//! ingresses.
//!
//! - [`Signals`] holds the metrics in windows of a fixed size. It is not replicated, so a new
//!   leader starts without any.
//! - [`decide`] is a pure function of a [`DecisionInput`], so the simulator runs the same code as
//!   the leader.
//! - [`Decision`] is the result with the numbers that led to it. It is committed, and
//!   [`ScalingHistory`] keeps the most recent ones.
//!
//! Invariants: a decision stays within the bounds; missing or implausible samples never lower a
//! count; starting frontends count as capacity when scaling up. All arithmetic uses integers, so
//! there is no NaN and all machines get the same result. docs/reference/autoscaling.md has the formulas.

mod autoscaled_service;
mod decide;
mod decision;
mod display;
mod explain;
mod external;
mod external_samples;
mod policy;
mod signals;
mod window;

pub(crate) use self::autoscaled_service::{AutoscaledService, policy_of};
pub use self::{
    decide::{Blockers, Coverage, DecisionInput, ScaleDownBlocker, decide},
    decision::{Cause, Decision, Hold, KEPT_DECISIONS, Reading, ScalingHistory, Signal},
    explain::{Explanation, Measure, Point, explain},
    external::{external_metrics, metric_frontend},
    policy::{
        Autoscaling, COOLDOWN, MAX_COOLDOWN, MIN_GRACE, Policy, PolicyKind, Size, Step,
        TOLERANCE_PERCENT, Target,
    },
    signals::{
        FrontendTraffic, FrontendUsage, MAX_SAMPLE_AGE, SWEEP_INTERVAL, ServiceKey, Signals,
    },
    window::{ServiceSignals, Totals},
};
