//! Compares a promoted release with the one that it replaces, during the rolling update and the
//! guard period.
//!
//! The new release is rolled back if more of its frontends fail than the old release had failures
//! in one guard period before the deploy, or if its share of failed responses is clearly higher.
//! Only responses that were reported to the current leader count.

use super::{Observations, loading};
use crate::{
    State, Time,
    app::environment::{Loaded, Slot},
    app::rollout::Rollout,
    ids::{LoadedKey, ServiceName},
    time::Millis,
};

/// The minimum number of responses for a comparison. With fewer, a single failure would already
/// exceed [`TOLERANCE`].
const MIN_RESPONSES: u64 = 20;
/// Percentage points by which the share of failed responses may exceed the old release's.
const TOLERANCE: u64 = 5;

/// The time window for detecting a sudden rise in failures. Ingresses report every second, so the
/// window has up to two reports of each ingress, and a release that starts to fail all requests is
/// detected within this time.
const WINDOW: Millis = Millis(1_500);
/// The minimum number of failures in the window. Fewer may occur by chance.
const WINDOW_FAILURES: u64 = 10;
/// The tolerance within [`WINDOW`], in percentage points. It is higher than [`TOLERANCE`] because
/// the share varies much more in a short time.
const WINDOW_TOLERANCE: u64 = 25;

/// A count of responses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ResponseCounts {
    pub all: u64,
    /// The responses with a status from 500 to 599, or aborted before the status.
    pub failed: u64,
}

/// The responses of the frontends of one loaded release.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Responses {
    total: ResponseCounts,
    /// The reports within one [`WINDOW`] before the latest report that had responses. Kept only
    /// while the release is the old or the new one of a deploy.
    recent: Vec<(Time, ResponseCounts)>,
}

impl Observations {
    /// Adds what an ingress counted for a release. Returns whether the planner must run now to
    /// check for a rollback.
    pub fn count_responses(
        &mut self,
        state: &State,
        key: LoadedKey,
        counts: ResponseCounts,
        now: Time,
    ) -> bool {
        let rollout = state.rollouts.get(&key.environment);
        let promoting = rollout.is_some_and(|rollout| rollout.is_promoting(&key.release));
        let responses = self.responses.entry(key).or_default();
        responses.total = responses.total.plus(counts);
        if !promoting {
            responses.recent = Vec::new();
        } else if counts.all > 0 {
            let recent = &mut responses.recent;
            recent.retain(|(at, _)| at.distance(now) < WINDOW);
            match recent.last_mut() {
                Some((at, sum)) if *at == now => *sum = sum.plus(counts),
                _ => recent.push((now, counts)),
            }
        }
        promoting && counts.failed > 0
    }
}

impl ResponseCounts {
    fn plus(self, other: Self) -> Self {
        Self {
            all: self.all.saturating_add(other.all),
            failed: self.failed.saturating_add(other.failed),
        }
    }

    /// Whether the share of failures is more than `points` percentage points above that of `other`.
    /// Without responses, a share counts as 0.
    fn exceeds(self, other: Self, points: u64) -> bool {
        let share = |a: Self| u128::from(a.failed) * 1_000_000 / u128::from(a.all.max(1));
        share(self) > share(other) + u128::from(points) * 10_000
    }
}

impl Responses {
    fn since(&self, start: Time) -> ResponseCounts {
        let reports = self.recent.iter().filter(|(at, _)| *at >= start);
        reports.fold(ResponseCounts::default(), |sum, (_, counts)| {
            sum.plus(*counts)
        })
    }

    /// Returns the counts that a successor is compared with: the recent ones since `start`, the
    /// start of the deploy, if they show that this release was failing more than usual, else the
    /// total. Failures that also affect the old release are probably not caused by the new code, so
    /// a rollback would not help.
    fn baseline(&self, start: Time) -> ResponseCounts {
        let last = self.since(start);
        match last.failed >= WINDOW_FAILURES && last.exceeds(self.total, 0) {
            true => last,
            false => self.total,
        }
    }
}

/// Why the release must be rolled back during the guard period, if it must.
pub(super) fn rollback_reason(
    state: &State,
    observations: &Observations,
    rollout: &Rollout,
) -> Option<String> {
    let loaded = state.loaded.get(&rollout.incoming_key()?)?;
    let tolerated = rollout.rolling_update()?.tolerated_failures as usize;
    let mut failed = slots_failed_in_phase(loaded, rollout);
    failed.sort_by_key(|(_, slot)| slot.last_failure.as_ref().map(|failure| failure.at));
    if failed.len() > tolerated {
        let (service, slot) = failed.last()?;
        let what = loading::failure(service, slot);
        return Some(format!("after the switch to the new release, {what}"));
    }
    sudden_errors(observations, rollout).or_else(|| {
        let (new, old) = responses(observations, rollout)?;
        let enough_responses = new.total.all >= MIN_RESPONSES && old.all >= MIN_RESPONSES;
        (enough_responses && new.total.exceeds(old, TOLERANCE)).then(|| describe(new.total, old))
    })
}

/// Detects a release that fails a large share of its requests, however long it ran well before.
pub(super) fn sudden_errors(observations: &Observations, rollout: &Rollout) -> Option<String> {
    let (new, old) = responses(observations, rollout)?;
    let new = new.since(rollout.started);
    (new.failed >= WINDOW_FAILURES && new.exceeds(old, WINDOW_TOLERANCE))
        .then(|| describe(new, old))
}

/// Returns the responses of the new release, and the counts of the old release to compare them
/// with.
fn responses<'a>(
    observations: &'a Observations,
    rollout: &Rollout,
) -> Option<(&'a Responses, ResponseCounts)> {
    let new = observations.responses.get(&rollout.incoming_key()?)?;
    let old = observations.responses.get(&rollout.outgoing_key()?);
    let old = old.map(|old| old.baseline(rollout.started));
    Some((new, old.unwrap_or_default()))
}

fn describe(new: ResponseCounts, old: ResponseCounts) -> String {
    format!(
        "{} of {} responses were server errors (previous release: {} of {})",
        new.failed, new.all, old.failed, old.all
    )
}

/// Returns the slots in which a frontend has failed since the current phase of the rollout began.
fn slots_failed_in_phase<'a>(
    loaded: &'a Loaded,
    rollout: &Rollout,
) -> Vec<(&'a ServiceName, &'a Slot)> {
    if loaded.failures == 0 {
        return Vec::new();
    }
    loaded
        .slots
        .iter()
        .filter(|(_, slot)| {
            let failure = slot.last_failure.as_ref();
            failure.is_some_and(|failure| failure.at >= rollout.since)
        })
        .map(|((service, _), slot)| (service, slot))
        .collect()
}
