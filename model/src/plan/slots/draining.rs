//! The special cases of draining a node: the deadline of the drain, singletons and agents.
//!
//! Other frontends leave the route table once their replacement on another node is healthy
//! (`reconcile_slot`).

use std::collections::BTreeMap;

use super::{Draft, Reconciler, shut_down};
use crate::{
    State,
    cluster::{node::Node, shutdown::HANDOVER_DEADLINE},
    ids::{LoadedKey, ServiceName},
    placement,
    placement::{
        drain::{self, WaitReason},
        mirrors,
    },
    process::frontend::{Desired, Frontend},
    rules::report::Reason,
    time::Millis,
};

/// How long a shutdown waits for a replacement. The rest of its time is for requests in flight.
const REPLACE_WITHIN: Millis = Millis(HANDOVER_DEADLINE.0 / 2);

/// How long the replacements of a shutdown wait for the handover of its volumes.
const VOLUMES_FIRST: Millis = Millis::seconds(15);

/// Returns the frontends that are due to leave draining nodes, by release.
pub(super) fn frontends<'a>(
    state: &'a State,
    draft: &mut Draft,
) -> BTreeMap<&'a LoadedKey, Vec<&'a Frontend>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for frontend in state
        .nodes
        .values()
        .filter(|node| node.draining && !hands_over_volumes(state, node, draft))
        .flat_map(|node| state.frontends_on(node.id))
    {
        all.entry(&frontend.loaded).or_default().push(frontend);
    }
    all
}

/// Requests wait while a volume's service restarts on its mirror, and replacements that start at
/// the same time would compete with it for CPU. The frontends that they replace still serve.
fn hands_over_volumes(state: &State, node: &Node, draft: &mut Draft) -> bool {
    node.handover_since().is_some_and(|since| {
        let (mut moves, mut volumes) = (state.running_moves(), state.volumes_on(node.id));
        let is_busy = moves.any(|it| it.from.node == node.id && it.mirror.is_some())
            || volumes.any(|it| mirrors::awaits_handover(state, it));
        is_busy && !draft.has_come(since.plus(VOLUMES_FIRST))
    })
}

/// Stops the frontends that remain after the deadline of a drain, even without a replacement.
pub(super) fn enforce_deadlines(state: &State, draft: &mut Draft) {
    for node in state.nodes.values().filter(|node| node.draining) {
        if !node.drain_is_forced(draft.now) {
            node.drain_until
                .into_iter()
                .for_each(|until| draft.wake(until));
            continue;
        }
        let why = format!("the deadline for draining {} is over", node.name);
        let remaining = state.frontends_on(node.id);
        for frontend in remaining.filter(|f| f.desired == Desired::Run) {
            shut_down(frontend, &why, draft);
        }
    }
}

/// Withdraws the frontends of a node that is shutting down if they get no replacement in time, so
/// that their requests finish. The last frontends of a service serve until the node stops them.
pub(super) fn withdraw_for_shutdowns(state: &State, draft: &mut Draft) {
    for (node, since) in state
        .nodes
        .values()
        .filter_map(|it| Some((it.id, it.handover_since()?)))
    {
        let is_late = draft.has_come(since.plus(REPLACE_WITHIN));
        for frontend in state
            .frontends_on(node)
            .filter(|it| it.holds_slot() && drain::has_stand_in(state, it))
        {
            if is_late
                || matches!(
                    drain::describe(state, frontend).reason,
                    WaitReason::Stuck { .. }
                )
            {
                shut_down(frontend, "its node is shutting down", draft);
            }
        }
    }
}

/// Stops the agent `service` on each draining node that runs nothing but agents. Until then, other
/// frontends and jobs may need it. Returns the number of the service's healthy frontends on
/// draining nodes.
pub(super) fn stop_agents(
    reconciler: &Reconciler<'_>,
    service: &ServiceName,
    draft: &mut Draft,
) -> u32 {
    let state = reconciler.state;
    let is_agent = |frontend: &Frontend| state.is_agent(&frontend.loaded, &frontend.service);
    let mut healthy = 0;
    for node in state.nodes.values().filter(|node| node.draining) {
        let needed = state
            .frontends_on(node.id)
            .any(|f| f.is_live() && !is_agent(f))
            || state.jobs.active_on(node.id).next().is_some();
        let of_service = state.frontends_on(node.id).filter(|f| {
            f.loaded == *reconciler.key && f.service == *service && f.desired == Desired::Run
        });
        for frontend in of_service {
            healthy += u32::from(frontend.healthy());
            if !needed && !frontend.observed.phase.has_ended() {
                shut_down(frontend, "its node is drained", draft);
            }
        }
    }
    healthy
}

/// Stops a singleton on a draining node if another node can take its replacement. Returns whether
/// the slot still has a live frontend, which blocks placement. `occupants` are the frontends in the
/// slot.
pub(super) fn stop_singleton(
    reconciler: &Reconciler<'_>,
    service: &ServiceName,
    slot: u32,
    occupants: &[&Frontend],
    draft: &mut Draft,
) -> bool {
    let state = reconciler.state;
    let drained = |frontend: &&&Frontend| {
        let node = state.nodes.get(&frontend.node);
        node.is_some_and(|node| node.draining) && frontend.is_live()
    };
    for frontend in occupants.iter().filter(drained) {
        let remaining = drain::describe(state, frontend);
        if let WaitReason::Stuck { .. } = remaining.reason {
            let reason = Reason::Stuck {
                frontend: remaining.name,
                why: remaining.reason.to_string(),
            };
            draft.wait(reconciler.key, frontend.desired_since, reason);
        } else {
            shut_down(
                frontend,
                "its node is drained, and a singleton stops before its replacement starts",
                draft,
            );
        }
    }
    placement::singleton_is_live(state, reconciler.key, service, slot)
}
