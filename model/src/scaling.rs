//! Autoscaling: computes the count of a service from the metrics of its frontends and of the
//! ingresses.
//!
//! - [`Signals`] holds the metrics in windows of a fixed size. It is not replicated, so a new
//!   leader starts without any.
//! - [`decide`] is a pure function of a [`DecisionInput`], so the simulator runs the same code as
//!   the leader.
//! - The result is committed with the numbers that led to it ([`crate::app::autoscaling`]).
//!
//! Invariants: a decision stays within the bounds; missing or implausible samples never lower a
//! count; starting frontends count as capacity when scaling up. All arithmetic uses integers, so
//! there is no NaN and all machines get the same result. docs/adr/0011 has the formulas.

mod decide;
mod external;
mod external_samples;
mod latency;
mod normal;
mod signals;
mod window;

pub(crate) use self::decide::RECENT;
pub(crate) use self::latency::{LATENCY_BUCKETS, latency_percentile};
pub use self::{
    decide::{Coverage, DecisionInput, Mode, ScaleDownBlocker, decide},
    external::{external_metrics, metric_frontend},
    latency::latency_bound,
    signals::{
        FrontendTraffic, FrontendUsage, MAX_SAMPLE_AGE, SWEEP_INTERVAL, ServiceKey, Signals,
    },
    window::{ServiceSignals, Totals},
};
