//! Replaces a frontend that keeps failing beside working ones.
//!
//! If all fail, the cause is elsewhere, and a replacement might not even start.

use std::collections::{BTreeMap, BTreeSet};

use super::{Draft, Observations, Reconciler, restart::refusals_without, shut_down};
use crate::{
    Time,
    ids::{FrontendId, ServiceName},
    process::{
        frontend::{Frontend, Phase},
        health::STABLE_AFTER,
    },
    scaling::MAX_SAMPLE_AGE,
    time::Millis,
};

/// How long a frontend may fail its check while another passes it.
const UNHEALTHY_FOR: Millis = Millis::seconds(30);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// An ingress has ejected it repeatedly.
    Errors,
    /// It has worked, and then ignored requests twice. On a quiet site, one ingress would take long
    /// to see both.
    Hang,
}

pub(super) fn faults(observations: &Observations, now: Time) -> BTreeMap<FrontendId, Fault> {
    let reports = observations.ingresses.values().flat_map(|it| it.values());
    let fresh = reports.filter(|it| now.since(it.last_seen) <= MAX_SAMPLE_AGE);
    let ejected = fresh.clone().flat_map(|it| &it.failing);
    let mut faults = BTreeMap::from_iter(ejected.map(|id| (*id, Fault::Errors)));
    let mut silent_once = BTreeSet::new();
    for id in fresh.flat_map(|it| &it.silent) {
        if faults.contains_key(id) || !silent_once.insert(id) {
            faults.insert(*id, Fault::Hang);
        }
    }
    faults
}

pub(super) fn plan(
    reconciler: &Reconciler<'_>,
    service: &ServiceName,
    faults: &BTreeMap<FrontendId, Fault>,
    draft: &mut Draft,
) -> Option<()> {
    let Reconciler {
        state,
        key,
        loaded,
        environment,
        ..
    } = *reconciler;
    let group = state.group(key, service)?;
    let is_unhealthy = |it: &Frontend| it.observed.phase == Phase::Unhealthy;
    let hangs = |it: &Frontend| faults.get(&it.id) == Some(&Fault::Hang);
    let suspects = group
        .not_healthy()
        .chain(faults.keys().copied())
        .filter_map(|id| state.frontends.get(&id));
    let broken = suspects
        .filter(|it| {
            (&it.loaded, &it.service) == (key, service)
                && it.holds_slot()
                && (is_unhealthy(it) || it.healthy())
        })
        .min_by_key(|it| (!hangs(it), it.observed.since))?;
    let all = || {
        state
            .frontends_of(key)
            .filter(|it| it.service == *service && it.is_live())
    };
    // A rollout judges its own frontends, and a queue worker may fail its check because of a long job.
    (!environment.settings.keeps_broken
        && !state.is_rolling(&key.environment)
        && state.accepts_connections(key, service) == Some(true)
        && !draft.steps.contains_key(&broken.id))
    .then_some(())?;
    let desired = reconciler.desired_count(service);
    let stays = |it: &Frontend| it.holds_slot() && !draft.steps.contains_key(&it.id);
    let working = || all().filter(|it| stays(it) && it.healthy() && !faults.contains_key(&it.id));
    let works_since = working().map(|it| it.observed.since).min()?;
    let (due, why) = match is_unhealthy(broken) {
        true => (
            works_since.max(broken.observed.since).plus(UNHEALTHY_FOR),
            "it fails its health check while others pass it",
        ),
        false => (Time(0), "its requests fail while others work"),
    };
    let due = if hangs(broken) && working().count() * 2 >= desired as usize {
        // Each request that reaches it times out.
        due
    } else {
        let is_settled = all().all(|it| stays(it) && it.observed.phase >= Phase::Healthy);
        (is_settled && group.live() >= desired).then_some(())?;
        // The pause lets a new frontend warm up, and slows replacements that do not help.
        let starts = all().map(|it| it.placed_at).filter(|it| *it > loaded.since);
        starts.fold(due, |due, it| due.max(it.plus(STABLE_AFTER)))
    };
    (draft.has_come(due) && refusals_without(reconciler, service, &[broken], draft.now).is_empty())
        .then(|| shut_down(broken, why, draft))
}
