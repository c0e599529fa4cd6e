//! Formats the autoscaler's decisions for events, `fleet log view` and `fleet env autoscaling
//! describe`.
//!
//! The Raft state machine stores [`Decision::line`] in events, so that text must be the same on all
//! replicas, which compare hashes of their states.

use std::fmt;

use super::{Cause, Decision, Hold, PolicyKind, Reading, Signal, Step};
use crate::time::Millis;

const LIMIT_ELSEWHERE: &str = "more frontends did not help, so the limit is elsewhere";

impl Decision {
    /// Returns the result, readings, formula and bounds as one line, without the service and the
    /// time.
    #[must_use]
    pub fn line(&self) -> String {
        self.to_string()
    }
}

impl fmt::Display for Decision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.cause {
            Cause::Held(hold) => write!(f, "held at {}: {hold}", self.to)?,
            Cause::Bounded => write!(
                f,
                "{} -> {}: the count was outside its bounds",
                self.from, self.to
            )?,
            Cause::Grew | Cause::Shrank => write!(f, "{} -> {}", self.from, self.to)?,
            Cause::Queued { latency: Millis(0) } => write!(
                f,
                "{} -> {}: connections queue, so more frontends are tried",
                self.from, self.to
            )?,
            Cause::Queued { latency } => write!(
                f,
                "{} -> {}: requests queue and take {} ms, so more frontends are tried",
                self.from, self.to, latency.0
            )?,
            Cause::DidNotHelp => write!(f, "{} -> {}: {LIMIT_ELSEWHERE}", self.from, self.to)?,
        }
        for (index, reading) in self.readings.iter().enumerate() {
            let first = index == 0 && matches!(self.cause, Cause::Grew | Cause::Shrank);
            f.write_str(if first { ": " } else { "; " })?;
            self.reading(f, reading)?;
        }
        write!(f, "; {} ready", self.ready)?;
        // The text of `MissingFrontendReports` already includes the number of missing reports.
        let included = matches!(self.cause, Cause::Held(Hold::MissingFrontendReports { .. }));
        if self.unreported > 0 && !included {
            write!(f, ", {} without a report", self.unreported)?;
        }
        write!(f, ", bounds {} to {}", self.bounds.min, self.bounds.max)
    }
}

impl Decision {
    /// With the policy `Target`, `value` is the sum over all frontends, and `limit` is the target
    /// for one. With `Step`, `value` is their mean, and `limit` is a threshold.
    fn reading(&self, f: &mut fmt::Formatter<'_>, reading: &Reading) -> fmt::Result {
        let Reading {
            signal,
            window,
            value,
            limit,
            desired,
        } = *reading;
        let (value, limit, unit) = (Thousandths(value), Thousandths(limit), signal.unit());
        let signal = signal.as_str();
        match self.policy {
            PolicyKind::Target => write!(
                f,
                "{signal} {value}{unit} over {window} asks for ceil({value} / {limit}) = {desired}"
            ),
            PolicyKind::Step => {
                let up = window == Step::UP_WINDOW;
                let side = match (up, reading.value > reading.limit) {
                    (true, true) => "above",
                    (true, false) => "not above",
                    (false, false) => "below",
                    (false, true) => "not below",
                };
                write!(
                    f,
                    "mean {signal} {value}{unit} over {window} is {side} {limit}{unit} and asks for {desired}"
                )
            }
        }
    }
}

impl fmt::Display for Hold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Steady => f.write_str("the load needs no change"),
            Self::AtMaximum => f.write_str("the load needs more than the maximum"),
            Self::Grace { remaining } => {
                write!(
                    f,
                    "the grace period after the last change ends in {remaining}"
                )
            }
            Self::Rollout => f.write_str("scaling down waits for the rollout to end"),
            Self::Warm { remaining } => {
                write!(
                    f,
                    "scaling down waits {remaining}, to allow a fast rollback"
                )
            }
            Self::Filling { remaining } => {
                write!(f, "collecting samples for another {remaining}")
            }
            Self::MissingFrontendReports { reported, expected } => {
                write!(
                    f,
                    "only {reported} of {expected} frontends have reported recently"
                )
            }
            Self::MissingIngressReports { reported, expected } => {
                write!(
                    f,
                    "only {reported} of {expected} ingresses have reported recently"
                )
            }
            Self::Gap { remaining } => write!(
                f,
                "samples are missing, and the window is complete again in {remaining}"
            ),
            Self::NothingReady => f.write_str("no frontend is ready to be measured"),
            Self::MissingExternalMetric => f.write_str("the external metric has no recent value"),
            Self::Overloaded => f.write_str("requests wait for a frontend"),
            Self::Growing => f.write_str("measuring whether the new frontends help"),
            Self::Helped { capacity } => write!(
                f,
                "more frontends helped; one serves up to {} requests/s",
                Thousandths(*capacity)
            ),
            Self::LimitElsewhere { remaining } => {
                write!(
                    f,
                    "{LIMIT_ELSEWHERE}; the next trial is in {}",
                    remaining.rounded()
                )
            }
            Self::NoRoom {
                frontends,
                memory_bytes,
            } => {
                write!(
                    f,
                    "the load needs {frontends} more frontends, and the nodes lack "
                )?;
                match memory_bytes.div_ceil(1 << 20) {
                    0 => f.write_str("the CPU or the GPUs for them"),
                    mib => write!(f, "the {mib} MiB of memory for them"),
                }
            }
            Self::QueueAtMaximum => f.write_str("requests queue, and the count is at its maximum"),
            // None of the autoscaling targets applies to this service.
            Self::NoTarget => f.write_str("no target can be measured"),
        }
    }
}

/// Formats thousandths without trailing zeros: `93`, `1.86`, `0.004`.
pub(crate) struct Thousandths(pub(crate) u64);

impl fmt::Display for Thousandths {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (whole, fraction) = (self.0 / 1000, self.0 % 1000);
        match fraction {
            0 => write!(f, "{whole}"),
            // Large values are rounded to integers.
            _ if whole >= 100 => write!(f, "{}", whole + u64::from(fraction >= 500)),
            _ => {
                let digits = format!("{fraction:03}");
                write!(f, "{whole}.{}", digits.trim_end_matches('0'))
            }
        }
    }
}

impl fmt::Display for Signal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// Describes the effect that a decision would have.
pub(crate) fn next(decision: &Decision) -> String {
    let Decision { from, to, .. } = decision;
    let frontends = format!("{to} frontend{}", if *to == 1 { "" } else { "s" });
    match decision.cause {
        Cause::Grew | Cause::Queued { .. } => format!("scale up from {from} to {frontends}"),
        Cause::Shrank | Cause::DidNotHelp => format!("scale down from {from} to {frontends}"),
        Cause::Bounded => format!("scale from {from} to {frontends} to stay within the bounds"),
        Cause::Held(Hold::Steady) => format!("no change ({frontends})"),
        Cause::Held(hold) => format!("no change ({frontends}): {hold}"),
    }
}
