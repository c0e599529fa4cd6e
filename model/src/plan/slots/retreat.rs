//! Scales a release down during a rolling update.
//!
//! Slot numbers are ignored. Unhealthy frontends stop first, so a healthy one is never stopped
//! while a broken one remains.

use std::{cmp::Reverse, collections::BTreeSet};

use super::{Draft, Work, forget, leave, rested};
use crate::{frontend::Frontend, ids::ServiceName, plan::placement, state::Group};

/// Stops surplus frontends, and returns the slots to fill if too few remain.
pub(super) fn plan(work: &Work<'_>, service: &ServiceName, draft: &mut Draft) -> Vec<u32> {
    let Some(group) = work.state.group(work.key, service) else {
        return refill(work, service, &Group::default(), draft);
    };
    let wanted = work.wanted(service);
    let room = ailing(work, group, wanted.saturating_sub(group.healthy()), draft);
    for frontend in surplus(work, service, group, group.healthy().saturating_sub(wanted)) {
        give_way(frontend, draft);
    }
    if room == 0 {
        return Vec::new();
    }
    let mut missing = refill(work, service, group, draft);
    missing.truncate(room as usize);
    missing
}

fn give_way(frontend: &Frontend, draft: &mut Draft) {
    leave(frontend, "replaced by another release", draft);
}

/// Keeps the best `capacity` frontends of those that are not healthy, and returns the unused
/// capacity.
fn ailing(work: &Work<'_>, group: &Group, room: u32, draft: &mut Draft) -> u32 {
    let mut left = Vec::new();
    let ailing = group.not_healthy();
    for frontend in ailing.filter_map(|id| work.state.frontends.get(&id)) {
        if frontend.observed.phase.has_ended() {
            forget(frontend, draft);
        } else {
            left.push(frontend);
        }
    }
    left.sort_by_key(|f| {
        let quality = (f.routable(), f.holds_slot(), stays(work, f));
        Reverse((quality, Reverse((f.slot, f.id))))
    });
    let leaving = left.split_off(left.len().min(room as usize));
    for frontend in leaving {
        give_way(frontend, draft);
    }
    room - left.len() as u32
}

/// Returns the healthy frontends to stop: those on draining nodes first, then the highest slots.
fn surplus<'a>(
    work: &'a Work<'_>,
    service: &ServiceName,
    group: &Group,
    count: u32,
) -> Vec<&'a Frontend> {
    if count == 0 {
        return Vec::new();
    }
    let drained: BTreeSet<u32> = work.on_drained_nodes(service).collect();
    let others = group.slots().rev().filter(|slot| !drained.contains(slot));
    let mut leaving = Vec::new();
    for slot in drained.iter().copied().chain(others) {
        for frontend in work.state.frontends_in(group, slot) {
            if leaving.len() as u32 == count {
                return leaving;
            }
            if frontend.healthy() {
                leaving.push(frontend);
            }
        }
    }
    leaving
}

fn refill(work: &Work<'_>, service: &ServiceName, group: &Group, draft: &mut Draft) -> Vec<u32> {
    group
        .vacant(work.wanted(service))
        .into_iter()
        .filter(|slot| !placement::singleton_is_live(work.state, work.key, service, *slot))
        .filter(|slot| rested(work.key, work.loaded, service, *slot, draft))
        .collect()
}

fn stays(work: &Work<'_>, frontend: &Frontend) -> bool {
    let node = work.state.nodes.get(&frontend.node);
    node.is_some_and(|node| !node.draining)
}
