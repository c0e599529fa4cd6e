//! Applies the Raft membership changes that `fleet_model` plans, on the leader.

use std::{sync::Arc, time::Duration};

use fleet_model::{
    State,
    ids::NodeId,
    plan::membership::{self, Change, MAX_LEARNER_LAG, Membership},
    time::Millis,
};
use fleet_proto::v1::RaftRole;
use tokio::{sync::watch, time::Instant};

use crate::context::Context;

/// Raft does not notify about a learner's progress, so it is polled while a change is pending.
const PENDING_INTERVAL: Duration = Duration::from_millis(200);

/// The poll interval while no change is pending, to detect unresponsive members.
const IDLE_INTERVAL: Duration = Duration::from_secs(2);

/// How long a stopping leader tries to transfer leadership. Without a transfer, the election takes
/// a few seconds.
const STEP_DOWN_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) async fn run(context: Arc<Context>, mut stopped: watch::Receiver<bool>) {
    let mut leadership = context.consensus.leadership();
    let mut state = context.state.clone();
    let mut leader_since: Option<(u64, Instant)> = None;
    loop {
        let term = tokio::select! {
            _ = stopped.changed() => return,
            leads = leadership.wait_for(|leadership| leadership.is_self) => match leads {
                Ok(leadership) => leadership.term,
                Err(_) => return,
            },
        };
        let since = match leader_since {
            Some((before, since)) if before == term => since,
            _ => Instant::now(),
        };
        leader_since = Some((term, since));
        let pending = step(&context, since).await;
        let pause = if pending {
            PENDING_INTERVAL
        } else {
            IDLE_INTERVAL
        };
        tokio::select! {
            _ = stopped.changed() => return,
            _ = leadership.changed() => {}
            changed = state.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(pause) => {}
        }
    }
}

/// Makes at most one membership change, and returns whether another may be due soon. Also commits
/// the addresses and reachability of members.
async fn step(context: &Context, leader_since: Instant) -> bool {
    if let Err(error) = context.consensus.commit_addresses().await {
        tracing::warn!(%error, "could not commit the changed address of a member");
    }
    let members = current(context, leader_since);
    let state = context.local_state();
    for command in membership::reachability_changes(&state, &members) {
        if let Err(error) = context.propose(&command).await {
            tracing::warn!(%error, ?command, "cannot commit the status of a control node");
        }
    }
    let Some(change) = membership::next(&state, &members) else {
        let catching_up = |id: &NodeId| {
            members
                .entries_behind
                .get(id)
                .is_none_or(|n| *n > MAX_LEARNER_LAG)
        };
        return members.learners.iter().any(catching_up);
    };
    tracing::info!(?change, "changing the membership");
    let outcome = match &change {
        Change::AddLearner { node, address } => {
            context.consensus.add_learner(node.0, address).await
        }
        Change::SetVoters(voters) => {
            let voters = voters.iter().map(|id| id.0).collect();
            context.consensus.set_voters(voters).await
        }
        // The next membership change affects the leader itself, so it hands over to a successor,
        // which then makes that change.
        Change::TransferLeadership(successor) => {
            context.consensus.transfer_leader(successor.0).await
        }
        Change::Remove(node) => context.consensus.remove(node.0).await,
    };
    if let Err(error) = outcome {
        tracing::warn!(%error, ?change, "the membership could not be changed yet");
    }
    true
}

/// Transfers leadership, if this node has it, before a clean shutdown.
pub(crate) async fn step_down(context: &Context) {
    if !context.is_leader() {
        return;
    }
    let members = current(context, Instant::now());
    let Some(successor) = membership::best_successor(&context.local_state(), &members, |_| true)
    else {
        tracing::info!("no other voter is ready to lead");
        return;
    };
    tracing::info!(%successor, "transferring leadership before stopping");
    let transfer = context.consensus.transfer_leader(successor.0);
    match tokio::time::timeout(STEP_DOWN_TIMEOUT, transfer).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::warn!(%error, "stopping as leader"),
        Err(_) => tracing::warn!("stopping as leader: the transfer timed out"),
    }
}

/// Returns the membership as seen by this node, which has been the leader since `since`.
fn current(context: &Context, since: Instant) -> Membership {
    let members = context.consensus.members();
    let last = members.last_index;
    let behind = members
        .matched
        .iter()
        .map(|(id, matched)| (NodeId(*id), last.saturating_sub(*matched)));
    let own = context.id();
    let all = members.voters.keys().chain(members.learners.keys());
    let others = all.map(|id| NodeId(*id)).filter(|id| *id != own);
    let silent = others.map(|id| {
        // Count silence only since the election, so a new leader restarts every member's timeout.
        let last_response = members.since_last_response.get(&id.0).copied();
        let silence = last_response.unwrap_or(Duration::MAX).min(since.elapsed());
        let millis = u64::try_from(silence.as_millis()).unwrap_or(u64::MAX);
        (id, Millis(millis))
    });
    Membership {
        leader: Some(own),
        entries_behind: behind.collect(),
        silent_for: silent.collect(),
        voters: members.voters.keys().map(|id| NodeId(*id)).collect(),
        learners: members.learners.keys().map(|id| NodeId(*id)).collect(),
        joint: members.joint,
    }
}

/// Returns whether a node is a voter or learner in this node's view.
pub(crate) fn is_member(context: &Context, node: NodeId) -> bool {
    let members = context.consensus.members();
    members.voters.contains_key(&node.0) || members.learners.contains_key(&node.0)
}

pub(crate) fn raft_role(context: &Context, node: NodeId) -> RaftRole {
    let members = context.consensus.members();
    let leadership = context.consensus.leadership();
    let leader = leadership.borrow().leader.as_ref().map(|peer| peer.id);
    if leader == Some(node.0) {
        RaftRole::Leader
    } else if members.voters.contains_key(&node.0) {
        RaftRole::Voter
    } else if members.learners.contains_key(&node.0) {
        RaftRole::Learner
    } else {
        RaftRole::None
    }
}

/// Returns the error message for a node that was removed from the cluster.
pub(crate) fn removal_message(state: &State, node: NodeId) -> Option<String> {
    state.was_removed(node).then(|| {
        format!(
            "node {node} was removed from this cluster and its id is never used again; wipe it and \
             let it join as a new one: fleet node leave --force, then fleet node join"
        )
    })
}
