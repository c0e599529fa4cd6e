//! Plans the Raft membership: one, three or five voters, spread over the zones. The other control
//! nodes are learners. A zone is a failure domain, set by a node label. The operator can demote
//! nodes, or promote them to voters even if that exceeds these numbers.
//!
//! An even number of voters tolerates no more failures than the odd number below it, and more than
//! five slow down every commit. [`next`] returns one change at a time. It does not reduce the
//! number of voters while a learner is catching up.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    State,
    cluster::node::{Node, Role, UNREACHABLE_AFTER, Vote},
    command::{Command, NodeChange},
    ids::NodeId,
    time::Millis,
};

/// The raft membership as the leader sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Membership {
    /// `None` if there is no leader.
    pub leader: Option<NodeId>,
    pub voters: BTreeSet<NodeId>,
    pub learners: BTreeSet<NodeId>,
    /// How many log entries each member is behind.
    pub entries_behind: BTreeMap<NodeId, u64>,
    /// The time since each other member last responded, or since the election if that is shorter.
    pub silent_for: BTreeMap<NodeId, Millis>,
    /// The cluster is in joint consensus, which must end before another change begins.
    pub joint: bool,
}

/// One membership change. The next is planned when this one is done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    AddLearner {
        node: NodeId,
        address: String,
    },
    /// Also ends joint consensus.
    SetVoters(BTreeSet<NodeId>),
    /// Transfers leadership before the leader is drained, removed or demoted.
    TransferLeadership(NodeId),
    /// Removes a node that left the cluster.
    Remove(NodeId),
}

/// A learner at most this many entries behind can vote without delaying commits.
pub const MAX_LEARNER_LAG: u64 = 100;

/// A member that has not responded for this time does not become a voter or the leader.
pub const RESPONSE_TIMEOUT: Millis = Millis::seconds(5);

/// The next change, if one is due.
#[must_use]
pub fn next(state: &State, membership: &Membership) -> Option<Change> {
    let has_registered_voter = state
        .nodes_with(Role::Control)
        .any(|node| membership.voters.contains(&node.id));
    if !has_registered_voter {
        // The first node votes before it is registered in the state.
        return None;
    }
    let mut desired_voters = voters(state, membership);
    if let Some(successor) = successor(state, membership, &desired_voters) {
        return Some(Change::TransferLeadership(successor));
    }
    let leader = membership.leader.as_ref();
    if leader.is_some_and(|id| membership.voters.contains(id) && !desired_voters.contains(id)) {
        // The leader must stop voting, but no successor is ready. Only a voter can lead, so add the
        // new voters now and remove none until leadership has moved.
        desired_voters.extend(&membership.voters);
    }
    if membership.joint {
        return Some(Change::SetVoters(desired_voters));
    }
    let missing = members(state).find(|node| !membership.has(node.id));
    if let Some(node) = missing {
        return Some(Change::AddLearner {
            node: node.id,
            address: node.address.clone(),
        });
    }
    if desired_voters != membership.voters {
        return Some(Change::SetVoters(desired_voters));
    }
    let member_ids: BTreeSet<NodeId> = members(state).map(|node| node.id).collect();
    let has_left = |id: &&NodeId| !member_ids.contains(id);
    membership
        .learners
        .iter()
        .find(has_left)
        .map(|id| Change::Remove(*id))
}

/// Returns the commands that mark voters as unreachable after [`UNREACHABLE_AFTER`] without a
/// response, and marked nodes as reachable once they respond again.
#[must_use]
pub fn reachability_changes(state: &State, membership: &Membership) -> Vec<Command> {
    let change_of = |node: &Node| {
        let silence = membership.silent_for.get(&node.id)?;
        let unreachable = if node.unreachable_since.is_some() {
            *silence >= RESPONSE_TIMEOUT
        } else {
            *silence >= UNREACHABLE_AFTER
        };
        (unreachable != node.unreachable_since.is_some()).then_some(Command::ChangeNode {
            node: node.id,
            change: NodeChange::Unreachable(unreachable),
        })
    };
    let voting =
        |node: &&Node| membership.voters.contains(&node.id) || node.unreachable_since.is_some();
    members(state)
        .filter(voting)
        .filter_map(change_of)
        .collect()
}

/// Returns the command that records the address that a node reports, if it has changed.
///
/// `member_address` is the node's address in the Raft membership, if it is a member. The Raft
/// membership accepts a new address only after verifying it, and the state follows only afterwards.
/// So a machine with a cloned disk of a running control node cannot change the recorded address.
#[must_use]
pub fn address_change(
    node: &Node,
    reported: &str,
    member_address: Option<&str>,
) -> Option<Command> {
    let verified = member_address.is_none_or(|address| address == reported);
    (verified && node.address != reported).then(|| Command::ChangeNode {
        node: node.id,
        change: NodeChange::Address(reported.to_owned()),
    })
}

/// Returns the control nodes that should be members.
fn members(state: &State) -> impl Iterator<Item = &Node> {
    state.nodes_with(Role::Control).filter(|node| !node.leaving)
}

impl Membership {
    fn has(&self, id: NodeId) -> bool {
        self.voters.contains(&id) || self.learners.contains(&id)
    }

    fn responds(&self, id: NodeId) -> bool {
        self.silent_for
            .get(&id)
            .is_none_or(|silence| *silence < RESPONSE_TIMEOUT)
    }

    fn caught_up(&self, id: NodeId) -> bool {
        self.responds(id)
            && self
                .entries_behind
                .get(&id)
                .is_some_and(|n| *n <= MAX_LEARNER_LAG)
    }
}

/// Returns the nodes that should vote now.
#[must_use]
pub fn voters(state: &State, membership: &Membership) -> BTreeSet<NodeId> {
    let votes = |node: &&Node| membership.voters.contains(&node.id);
    let is_eligible = |node: &&Node| votes(node) || membership.caught_up(node.id);
    let not_demoted = || members(state).filter(|node| node.vote != Vote::Never);
    let candidates: Vec<&Node> = not_demoted().filter(is_eligible).collect();
    let promoted = candidates.iter().filter(|n| n.vote == Vote::Always).count();
    let target = target(candidates.len()).max(promoted);
    let chosen = choose(&candidates, target, membership);
    // A learner that is catching up can replace a voter soon, so do not shrink the set meanwhile.
    let catching_up = not_demoted().any(|node| {
        membership.learners.contains(&node.id)
            && membership.responds(node.id)
            && !membership.caught_up(node.id)
    });
    let empty = chosen.is_empty();
    if empty || catching_up && chosen.len() < membership.voters.len() {
        return membership.voters.clone();
    }
    chosen
}

/// Returns the number of voters for this number of control nodes.
#[must_use]
pub fn target(control: usize) -> usize {
    match control {
        0..3 => control.min(1),
        3..5 => 3,
        _ => 5,
    }
}

/// Chooses `count` voters. In order of priority: promoted by the operator, reachable, in a zone
/// with few voters, and already voting, which avoids needless changes.
fn choose(candidates: &[&Node], count: usize, membership: &Membership) -> BTreeSet<NodeId> {
    let mut remaining: Vec<&Node> = candidates.to_vec();
    let mut chosen: Vec<&Node> = Vec::new();
    while chosen.len() < count {
        let rank = |node: &&Node| {
            let in_same_zone =
                |other: &&&Node| node.zone().is_some() && other.zone() == node.zone();
            (
                node.vote != Vote::Always,
                node.unreachable_since.is_some(),
                chosen.iter().filter(in_same_zone).count(),
                !membership.voters.contains(&node.id),
                // A draining node does not take over as the leader, so it cannot become the only voter.
                node.is_drained_by_user(),
                node.id,
            )
        };
        let best = remaining.iter().copied().min_by_key(rank);
        let Some(best) = best else { break };
        remaining.retain(|node| node.id != best.id);
        chosen.push(best);
    }
    chosen.iter().map(|node| node.id).collect()
}

/// Returns the successor of a leader that is draining, leaving or no longer among the desired
/// voters.
fn successor(
    state: &State,
    membership: &Membership,
    desired_voters: &BTreeSet<NodeId>,
) -> Option<NodeId> {
    let leader = membership.leader?;
    let node = state.nodes.get(&leader);
    // A leader that shuts down steps down last, because a new leader would delay its handover.
    let must_step_down = node.is_none_or(|node| node.is_drained_by_user() || node.leaving)
        || !desired_voters.contains(&leader);
    if !must_step_down {
        return None;
    }
    best_successor(state, membership, |id| desired_voters.contains(&id))
}

/// Returns the best new leader: a reachable voter that has caught up and is not draining or
/// leaving.
#[must_use]
pub fn best_successor(
    state: &State,
    membership: &Membership,
    is_allowed: impl Fn(NodeId) -> bool,
) -> Option<NodeId> {
    let stays = |node: &Node| !node.draining && !node.leaving && node.unreachable_since.is_none();
    let is_suitable = |id: &NodeId| {
        Some(*id) != membership.leader
            && is_allowed(*id)
            && membership.caught_up(*id)
            && state.nodes.get(id).is_some_and(stays)
    };
    let others = membership.voters.iter().copied().filter(is_suitable);
    others.min_by_key(|id| (membership.entries_behind.get(id).copied(), *id))
}

#[cfg(test)]
mod tests;
