//! How full disks affect a plan.

use std::collections::{BTreeMap, BTreeSet};

use super::Draft;
use crate::{
    State,
    ids::NodeId,
    node::Role,
    report::{NodeName, Reason, Waiting},
    time::Millis,
};

/// How often a plan is repeated while a disk is full, because no event wakes the planner when space
/// is freed.
const RECHECK: Millis = Millis::seconds(5);

pub(super) fn any_worker_full(state: &State, full_disks: &BTreeSet<NodeId>) -> bool {
    let mut nodes = full_disks.iter().filter_map(|id| state.nodes.get(id));
    nodes.any(|node| node.has(Role::Worker))
}

/// Adds one reason for each environment, and one for builds, whose progress needs disk space.
pub(super) fn report(state: &State, full_disks: &BTreeSet<NodeId>, draft: &mut Draft) {
    let nodes: Vec<_> = full_disks
        .iter()
        .filter_map(|id| state.nodes.get(id))
        .map(|node| NodeName {
            id: node.id,
            name: node.name.clone(),
        })
        .collect();
    if nodes.is_empty() {
        return;
    }
    draft.wake(draft.now.plus(RECHECK));
    let affected: BTreeMap<_, _> = draft
        .waiting
        .iter()
        .filter(|waiting| needs_space(&waiting.reason))
        .map(|waiting| (waiting.environment.clone(), waiting.since))
        .collect();
    for (environment, since) in affected {
        draft.waiting.push(Waiting {
            environment,
            release: None,
            since,
            reason: Reason::DiskFull {
                nodes: nodes.clone(),
            },
        });
    }
}

fn needs_space(reason: &Reason) -> bool {
    matches!(
        reason,
        Reason::Starting { .. }
            | Reason::BackOff { .. }
            | Reason::Warming { .. }
            | Reason::Rolling { .. }
            | Reason::Reverting { .. }
            | Reason::Building { .. }
            | Reason::ReleaseCommand { .. }
            | Reason::Copies { .. }
    )
}
