//! The stored settings and decisions of autoscaling. [`crate::scaling`] makes the decisions.

mod decision;
mod display;
mod limits;
mod policy;
mod queueing;

pub(crate) use self::display::next;
pub use self::{
    decision::{Cause, Decision, Hold, KEPT_DECISIONS, Reading, ScalingHistory, Signal},
    limits::Limits,
    policy::{
        Autoscaling, COOLDOWN, MAX_COOLDOWN, MIN_GRACE, Policy, PolicyKind, Size, Step,
        TOLERANCE_PERCENT, Target,
    },
    queueing::{Queueing, Throughput, TrialStage},
};
