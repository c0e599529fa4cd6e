//! What autoscaling has found out about a service whose requests queue. It is replicated and passed on
//! to the next release, so that neither a new leader nor a deploy needs another overload to learn it.

use fleet_wire::Wire;

use crate::Time;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Wire)]
pub struct Queueing {
    #[wire(1)]
    pub stage: TrialStage,
    /// When the stage began.
    #[wire(2)]
    pub since: Time,
    /// The latency without a queue.
    #[wire(3)]
    pub normal_usec: u64,
    /// The throughput of one saturated frontend, and the latency with enough frontends.
    #[wire(4)]
    pub capacity: Option<Throughput>,
    /// The number of trials in a row that did not help.
    #[wire(5)]
    pub failures: u32,
    /// A latency above the normal one that a trial has shown to be no queue.
    #[wire(6)]
    pub harmless_usec: u64,
}

/// A trial adds frontends to see whether they help.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Wire)]
pub enum TrialStage {
    #[default]
    #[wire(1)]
    None,
    #[wire(2)]
    Running {
        #[wire(1)]
        from: u32,
        /// Of one frontend, before the trial.
        #[wire(2)]
        before: Throughput,
    },
    /// More than `count` frontends did not raise the total throughput above `rate`.
    #[wire(3)]
    Failed {
        #[wire(1)]
        count: u32,
        #[wire(2)]
        rate: u64,
    },
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Wire)]
pub struct Throughput {
    /// Responses per second without server errors, in thousandths. An internal service has its CPU use
    /// here, in thousandths of a percent, and the latency 0.
    #[wire(1)]
    pub rate: u64,
    /// The geometric mean of their latency. A queue delays all requests and raises it, whereas a few
    /// slow pages hardly change it.
    #[wire(2)]
    pub latency_usec: u64,
}

impl Throughput {
    /// Returns the typical number of requests that wait for their response, in thousandths.
    pub(crate) fn concurrency(self) -> u64 {
        self.rate.saturating_mul(self.latency_usec) / 1_000_000
    }

    pub(crate) fn per_frontend(self, count: u32) -> Self {
        let rate = self.rate / u64::from(count.max(1));
        Self { rate, ..self }
    }
}
