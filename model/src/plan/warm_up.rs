//! The warm-up before an activation.
//!
//! The incoming release takes over all traffic at once. Each service is therefore scaled to at
//! least the frontend count of the outgoing release ([`counts`]), and the switch waits until these
//! frontends are healthy ([`of`]). `--now` skips both.

use imbl::OrdMap;

use super::{Draft, placement};
use crate::{
    State,
    environment::Loaded,
    ids::{LoadedKey, ReleaseId, ServiceName},
    report::Reason,
    state::Group,
};

/// The healthy and desired frontend counts of a loaded (started) release.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WarmUpProgress {
    pub healthy: u32,
    pub wanted: u32,
}

impl WarmUpProgress {
    #[must_use]
    pub fn is_warm(self) -> bool {
        self.healthy >= self.wanted
    }
}

/// Returns the warm-up progress of a release. A surplus in one service does not compensate for a
/// shortage in another.
#[must_use]
pub fn of(state: &State, key: &LoadedKey) -> WarmUpProgress {
    let mut progress = WarmUpProgress::default();
    let Some(loaded) = state.loaded.get(key) else {
        return progress;
    };
    for (service, wanted) in awaited_counts(state, loaded) {
        progress.wanted += wanted;
        progress.healthy += healthy(state, key, service).min(wanted);
    }
    progress
}

/// Returns the counts to warm up to: for each service, the higher count of the two releases, within
/// the service's minimum and maximum in the incoming release.
#[must_use]
pub fn counts(
    state: &State,
    incoming: &LoadedKey,
    outgoing: Option<&ReleaseId>,
) -> OrdMap<ServiceName, u32> {
    let Some(loaded) = state.loaded.get(incoming) else {
        return OrdMap::new();
    };
    let outgoing = outgoing.and_then(|release| {
        let key = LoadedKey {
            environment: incoming.environment.clone(),
            release: release.clone(),
        };
        state.loaded.get(&key)
    });
    let Some(settings) = state
        .environments
        .get(&incoming.environment)
        .map(|e| &e.settings)
    else {
        return loaded.desired.clone();
    };
    loaded
        .desired
        .iter()
        .map(|(service, incoming_count)| {
            let outgoing_count = outgoing
                .and_then(|o| o.desired.get(service))
                .copied()
                .unwrap_or(0);
            let bounds = loaded.bounds(service, settings);
            (
                service.clone(),
                bounds.clamp(outgoing_count.max(*incoming_count)),
            )
        })
        .collect()
}

/// Reports each service that has too few healthy frontends.
pub(super) fn report(state: &State, key: &LoadedKey, loaded: &Loaded, draft: &mut Draft) {
    for (service, wanted) in awaited_counts(state, loaded) {
        let healthy = healthy(state, key, service);
        if healthy < wanted {
            let reason = Reason::Starting {
                service: service.clone(),
                healthy,
                wanted,
                slowest: slowest(state, key, service),
            };
            draft.wait(key, loaded.since, reason);
        }
    }
}

/// Returns the number of healthy frontends to wait for, by service.
fn awaited_counts<'a>(
    state: &'a State,
    loaded: &'a Loaded,
) -> impl Iterator<Item = (&'a ServiceName, u32)> {
    loaded
        .desired
        .iter()
        .map(|(name, wanted)| (name, placement::awaited_count(state, loaded, name, *wanted)))
}

fn healthy(state: &State, key: &LoadedKey, service: &ServiceName) -> u32 {
    state.group(key, service).map_or(0, Group::healthy)
}

/// Describes the oldest frontend that is not healthy.
fn slowest(state: &State, key: &LoadedKey, service: &ServiceName) -> Option<String> {
    let group = state.group(key, service)?;
    let frontend = group
        .not_healthy()
        .filter_map(|id| state.frontends.get(&id))
        .find(|f| f.holds_slot())?;
    let node = state
        .nodes
        .get(&frontend.node)
        .map_or("?", |node| &node.name);
    let mut what = format!(
        "{} on {node} is {}",
        frontend.name(),
        frontend.observed.phase
    );
    if !frontend.observed.reason.is_empty() {
        what.push_str(": ");
        what.push_str(&frontend.observed.reason);
    }
    Some(what)
}
