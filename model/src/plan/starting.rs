//! Reports the frontends that a release is waiting for.

use super::Draft;
use crate::{
    State,
    app::environment::Loaded,
    ids::{LoadedKey, ServiceName},
    rollout::warm_up::{awaited_counts, healthy},
    rules::report::Reason,
};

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
