//! Records when the leader read the external metric of a service, to detect gaps.

use std::sync::Arc;

use crate::{Time, time::Millis};

/// The leader records a value every second. After a pause longer than this, the samples have a gap.
const MAX_GAP: Millis = Millis::seconds(5);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ExternalSamples {
    pub first: Option<Time>,
    /// The time since which no sample is missing.
    pub complete_since: Option<Time>,
    pub last: Option<Time>,
    /// The last value, in thousandths.
    pub value: u64,
    /// Why the last reading failed, if it did.
    pub error: Option<Arc<str>>,
}

impl ExternalSamples {
    /// Records a sample, and returns the start of the period that it covers: the time of the
    /// previous sample, or `at` after a gap.
    pub(super) fn record(&mut self, at: Time) -> Time {
        let from = self.last.filter(|last| *last <= at && self.is_fresh(at));
        if from.is_none() {
            self.complete_since = Some(at);
        }
        self.first = Some(self.first.map_or(at, |first| first.min(at)));
        self.last = Some(at);
        self.error = None;
        from.unwrap_or(at)
    }

    pub(crate) fn is_fresh(&self, now: Time) -> bool {
        self.last.is_some_and(|last| now.since(last) <= MAX_GAP)
    }

    /// Combines the samples of the old and the new release of a rolling update. Only the active
    /// release gets new samples.
    pub(super) fn with(&self, other: &Self) -> Self {
        let newer = if self.last >= other.last { self } else { other };
        Self {
            first: self.first.into_iter().chain(other.first).min(),
            ..newer.clone()
        }
    }
}
