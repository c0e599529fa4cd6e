//! The usage counters of a frontend, and the checks that two samples are consistent.

use crate::{Time, scaling::Totals, time::Millis};

/// After a longer gap between two samples, it is unknown when the CPU was used. Shorter gaps are
/// interpolated, so that scaling up works despite irregular reports.
const MAX_USAGE_GAP: Millis = Millis::seconds(60);

/// How much the interval between two samples may differ between the clocks of the node and the
/// leader, including network delay.
const MAX_DRIFT: Millis = Millis::seconds(10);

/// More CPU use than this is implausible.
const MAX_CORES: u64 = 4096;

/// The last counters of a frontend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Sample {
    /// The number under which `Signals` stores the frontend's service.
    pub service: u32,
    /// The number of operating system processes in the frontend.
    pub processes: u32,
    /// When the sample was taken, by the node's clock.
    pub sampled: Time,
    /// When the leader received the sample.
    pub at: Time,
    /// The total CPU time since the frontend started.
    pub cpu_usec: u64,
    /// The highest value of `cpu_usec` so far.
    pub max_usec: u64,
    pub memory_bytes: u64,
    /// Whether the frontend was ready when the sample was taken.
    pub ready: bool,
}

impl Sample {
    pub(super) fn is_repeated_by(&self, later: &Self) -> bool {
        self.sampled == later.sampled && self.cpu_usec == later.cpu_usec
    }

    /// For two inconsistent samples: whether `later` becomes the baseline for the next interval. It
    /// does if the increase in CPU time is plausible by the leader's clock, as after a jump of the
    /// node's clock, or if this sample is too old.
    pub(super) fn is_superseded_by(&self, later: &Self) -> bool {
        let elapsed = later.at.since(self.at);
        let cpu_increase = later.cpu_usec.checked_sub(self.cpu_usec);
        cpu_increase.is_some_and(|usec| is_possible(usec, elapsed)) || elapsed > MAX_USAGE_GAP
    }
}

fn is_possible(cpu_usec: u64, elapsed: Millis) -> bool {
    cpu_usec <= elapsed.0.saturating_mul(1000 * MAX_CORES)
}

/// Returns the start time (by the leader's clock) and the usage of the interval between two
/// samples; `None` if they are inconsistent or too far apart.
pub(super) fn usage_between(before: &Sample, after: &Sample) -> Option<(Time, Totals)> {
    let forward = after.sampled > before.sampled && after.at >= before.at;
    let cpu_usec = after.cpu_usec.checked_sub(before.cpu_usec)?;
    let elapsed = after.sampled.since(before.sampled);
    let drift = elapsed.0.abs_diff(after.at.since(before.at).0);
    let possible = is_possible(cpu_usec, elapsed);
    // A counter that dropped and then recovered does not indicate CPU use.
    let counter_recovered = before.cpu_usec < before.max_usec && after.cpu_usec >= before.max_usec;
    let late = elapsed > MAX_USAGE_GAP || drift > MAX_DRIFT.0;
    if !forward || late || !possible || counter_recovered {
        return None;
    }
    let memory_kib = after.memory_bytes / 1024;
    let totals = Totals {
        reported_ms: elapsed.0,
        cpu_usec,
        memory_kib_ms: memory_kib.saturating_mul(elapsed.0),
        ..Totals::default()
    };
    Some((after.at.minus(elapsed), totals))
}
