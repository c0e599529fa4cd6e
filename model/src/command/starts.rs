//! Records the nodes on which the frontends of a release start badly, so that placement avoids them.

use imbl::OrdMap;

use crate::{
    State,
    cluster::node::Role,
    ids::{EnvironmentKey, NodeId},
    manifest::Manifest,
    maps::retain,
    process::{
        frontend::{Frontend, Phase},
        health::BadStart,
    },
    rules::timers::active_release,
    state::replay::Old,
    time::Millis,
};

/// A start is slow if it takes this long, and [`SLOW_FACTOR`] times as long as on the other nodes.
const SLOW_FROM: Millis = Millis::seconds(20);
const SLOW_FACTOR: u64 = 5;

/// Handles a change of phase. Returns whether it is a bad start that repeats one on the same node,
/// which was not known yet when this frontend was placed.
pub(super) fn observe(state: &mut State, before: &Frontend, phase: Phase) -> bool {
    if before.observed.phase >= Phase::Healthy || state.replays(Old::NO_CAUSES_OF_FAILURES) {
        return false;
    }
    let (now, node) = (state.now, before.node);
    let took = match phase {
        Phase::Failed => None,
        Phase::Healthy if is_slow(state, before) => Some(now.since(before.observed.since)),
        Phase::Healthy => {
            recover(state, before);
            return false;
        }
        _ => return false,
    };
    let has_others = state.nodes_with(Role::Worker).any(|it| it.id != node);
    let Some(loaded) = state.loaded.get_mut(&before.loaded).filter(|_| has_others) else {
        return false;
    };
    let last = loaded.bad_starts.get(&node);
    if last.is_some_and(|it| before.placed_at < it.at && it.took.is_some() == took.is_some()) {
        return true;
    }
    let count = last.map_or(0, |it| it.count).saturating_add(1);
    let service = before.service.clone();
    loaded.bad_starts.insert(
        node,
        BadStart {
            service,
            at: now,
            count,
            took,
        },
    );
    false
}

/// Its own time lacks the download, which is slow on every new node.
fn is_slow(state: &State, it: &Frontend) -> bool {
    let took = state.now.since(it.observed.since);
    let others = state
        .frontends_of(&it.loaded)
        .filter(|other| other.service == it.service && other.node != it.node && other.healthy());
    let times = others.map(|other| other.observed.since.since(other.placed_at));
    it.observed.phase == Phase::Starting
        && took >= SLOW_FROM
        && times
            .max()
            .is_some_and(|usual| took.0 > SLOW_FACTOR * usual.0)
}

/// If a service starts where it has failed, the cause may have been outside of the nodes, so all of
/// them get another attempt.
fn recover(state: &mut State, it: &Frontend) -> Option<()> {
    let all = &state.loaded.get(&it.loaded)?.bad_starts;
    all.get(&it.node).filter(|bad| bad.service == it.service)?;
    let all = &mut state.loaded.get_mut(&it.loaded)?.bad_starts;
    retain(all, |_, bad| bad.service != it.service);
    Some(())
}

/// Returns what a new release takes over from the active one.
pub(super) fn inherited(
    state: &State,
    key: &EnvironmentKey,
    manifest: &Manifest,
) -> OrdMap<NodeId, BadStart> {
    let all = active_release(state, key)
        .into_iter()
        .flat_map(|it| it.bad_starts.clone());
    all.filter(|(node, it)| {
        state.nodes.contains_key(node) && manifest.services.contains_key(&it.service)
    })
    .collect()
}
