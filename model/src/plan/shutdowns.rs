//! Follows the [shutdowns](crate::cluster::shutdown) that workers report, and decides when a node
//! has handed over all that it can.

use super::{Draft, Observations};
use crate::{
    State, Time,
    cluster::{
        node::{Lease, Node, Role},
        shutdown::Phase,
    },
    command::{Command, NodeChange},
    data::resource::Resource,
    ids::NodeId,
    placement::{
        Placer,
        drain::{self, WaitReason},
        mirrors,
    },
    process::frontend::{Desired, Frontend},
    process::replication::{Member, Mode},
};

impl Observations {
    /// Records what a heartbeat reports. Returns whether the planner must run.
    pub fn record_shutdown(&mut self, node: &Node, is_shutting_down: bool) -> bool {
        self.shutting_down.insert(node.id, is_shutting_down);
        is_shutting_down != node.shutdown.is_some()
    }
}

/// Whether the cluster records the shutdown of a worker. A single worker has nowhere to hand over to.
#[must_use]
pub fn are_recorded(state: &State) -> bool {
    state.nodes_with(Role::Worker).nth(1).is_some()
}

pub(super) fn plan(state: &State, observations: &Observations, draft: &mut Draft) {
    let is_announced = |it: &Node| it.shutdown.is_some_and(|it| it.phase == Phase::Announced);
    let was_interrupted =
        state.possible_voters().any(is_announced) && !has_quorum(state, |it| !is_announced(it));
    let mut changes = Vec::new();
    for node in state.nodes_with(Role::Worker) {
        let is_connected = observations.has_recent_heartbeat(node.id, draft.now);
        let reported = observations
            .shutting_down
            .get(&node.id)
            .filter(|_| is_connected);
        let current = node.shutdown.map(|it| it.phase);
        let next = match (node.lease, reported, state.expected_back(node.id)) {
            (Lease::Ready, Some(true), _) if are_recorded(state) => Some(Phase::Announced),
            (Lease::Ready, Some(false), _) => None,
            (Lease::Ready | Lease::Suspect, ..) if was_interrupted && !is_connected => {
                current.or(Some(Phase::Presumed))
            }
            (.., Some(until)) if node.is_rebooting() && draft.has_come(until) => {
                Some(Phase::Overdue)
            }
            _ => current,
        };
        changes.extend((next != current).then_some((node, next)));
    }
    // The end of a shutdown removes the reason to presume another.
    if changes.iter().any(|(_, phase)| phase.is_some()) {
        changes.retain(|(_, phase)| phase.is_some());
    }
    draft.commands.extend(
        changes
            .into_iter()
            .map(|(node, phase)| Command::ChangeNode {
                node: node.id,
                change: NodeChange::Shutdown {
                    phase,
                    expected_revision: node.revision,
                },
            }),
    );
}

/// Whether the control nodes that are not lost, and for which `stays` holds, are a majority.
fn has_quorum(state: &State, stays: impl Fn(&Node) -> bool) -> bool {
    let voters = state.possible_voters();
    let staying = voters.filter(|node| node.lease != Lease::Lost && stays(node));
    2 * staying.count() > state.possible_voters().count()
}

/// Returns a node that is still stopping its frontends, and needs the vote of `id` until then.
/// Without a quorum, its lease would end and cut their grace periods short.
#[must_use]
pub fn needs_vote_of(state: &State, id: NodeId) -> Option<&Node> {
    state.possible_voters().find(|it| it.id == id)?;
    let mut stopping = state
        .nodes
        .values()
        .filter(|it| it.id != id && it.handover_since().is_some());
    stopping.find(|other| {
        !has_quorum(state, |it| {
            it.id == other.id || it.id != id && it.shutdown.is_none()
        })
    })
}

/// Names something that a node is still handing over. What no other node can take does not count.
#[must_use]
pub fn pending(state: &State, id: NodeId, now: Time) -> Option<String> {
    let mut moves = state.running_moves();
    if let Some(it) = moves.find(|it| {
        it.from.node == id && (it.mirror.is_some() && it.is_undecided() || it.blocks_users())
    }) {
        return Some(format!("{it} of {}", it.environment));
    }
    if let Some(it) = state
        .volumes_on(id)
        .find(|it| mirrors::awaits_handover(state, it))
    {
        return Some(format!("{} of {}", it.source_name(), it.environment));
    }
    if let Some(it) = state
        .resources
        .values()
        .find(|it| is_leaving(state, it, id, now))
    {
        return Some(format!(
            "resource {} of {}",
            it.key.name, it.key.environment
        ));
    }
    let it = state
        .frontends_on(id)
        .find(|it| it.is_live() && is_being_replaced(state, it, now))?;
    Some(format!("{} of {}", it.name(), it.loaded.environment))
}

fn is_leaving(state: &State, resource: &Resource, id: NodeId, now: Time) -> bool {
    let (primary, replication) = (&resource.primary, &resource.replication);
    let ready = |node: Option<NodeId>| {
        state
            .nodes
            .get(&node?)
            .filter(|it| it.lease == Lease::Ready)
    };
    if replication.standby.node == Some(id) {
        return ready(primary.node).is_some()
            && (replication.mode.waits() || replication.mode == Mode::Promoting);
    }
    if primary.node != Some(id) || primary.process.is_none() {
        return false;
    }
    match primary.volume {
        None => Placer::of(state, now)
            .place_instance(resource, Member::Primary)
            .is_ok(),
        Some(_) => {
            replication.mode == Mode::Switching
                || replication.obstacle.is_none()
                    && ready(replication.standby.node).is_some_and(|it| !it.draining)
        }
    }
}

fn is_being_replaced(state: &State, frontend: &Frontend, now: Time) -> bool {
    match frontend.desired {
        Desired::Stop => true,
        // Afterwards, it runs only for ingresses that are down.
        Desired::Withdrawn { .. } => {
            now.since(frontend.desired_since)
                < state.drain_time(&frontend.loaded, &frontend.service)
        }
        Desired::Run if !frontend.healthy() || state.is_paused() => false,
        Desired::Run => {
            drain::has_stand_in(state, frontend)
                || matches!(
                    drain::describe(state, frontend).reason,
                    WaitReason::Replacing { .. } | WaitReason::Waiting
                )
        }
    }
}
