//! Recovers a cluster from this node after the other voters are permanently lost.
//!
//! The old Raft store is only read. Its state is copied into a new store with the next log epoch,
//! in which this node is the only voter. The node's identity file, which has its ids and the epoch,
//! is written last. After that, this node and the nodes of the old epoch reject each other.

use std::sync::Arc;

use fleet_control::recovery;
use fleet_local::{
    config::{Endpoint, FirstStart, Node, Peers},
    trust::Trust,
};
use fleet_model::cluster::node::Role;
use fleet_proto::v1::RecoverResponse;
use futures::future::join_all;

use super::{
    Agent,
    membership::{MembershipError, require_member},
    ready,
    restore::blocking,
};

/// Makes this node the only voter of its cluster. Returns the node with its new identity.
///
/// # Errors [`MembershipError::Quorum`] if a quorum still responds. After any error, the control
/// process runs with the old store.
pub(super) async fn recover(
    agent: &Agent,
) -> Result<(Arc<Node>, RecoverResponse), MembershipError> {
    let _lock = agent.membership_lock.lock().await;
    let node = require_member(agent)?;
    if !node.settings.roles.has(Role::Control) {
        return Err(MembershipError::NoControl);
    }
    // The list of voters can be read only after the control process has stopped. So first check the
    // quorum with all known control nodes, before anything is stopped.
    let own = &node.settings.advertise;
    let known = Peers::read(&node.paths()).control;
    let others = known.into_iter().filter(|address| address != own);
    let own_log_is_intact = ready::can_vote(&node.trust, own).await;
    ensure_quorum_is_lost(&node.trust, others.collect(), 1, own_log_is_intact).await?;
    // Clearing `agent.node` ends the task that would restart the control process.
    agent.node.send_replace(None);
    let result = start_new_epoch(agent, &node).await;
    let next = match &result {
        Ok((recovered, _)) => recovered.clone(),
        Err(_) => node,
    };
    agent.node.send_replace(Some(next));
    result
}

async fn start_new_epoch(
    agent: &Agent,
    node: &Arc<Node>,
) -> Result<(Arc<Node>, RecoverResponse), MembershipError> {
    agent.processes.stop_control().await?;
    let log = {
        let node = node.clone();
        blocking(move || {
            recovery::read_surviving_log(
                &node,
                fleet_local::trust::read_cluster_key(&node.paths())?,
            )
            .map_err(|error| MembershipError::NewLog(error.into()))
        })
        .await?
    };
    let own = node.identity.node_id;
    let others: Vec<(u64, String)> = log
        .voters
        .iter()
        .filter(|(id, _)| **id != own)
        .map(|(id, address)| (*id, address.clone()))
        .collect();
    let addresses = others
        .iter()
        .filter_map(|(_, address)| address.parse().ok());
    let own_voters = usize::from(log.voters.contains_key(&own));
    ensure_quorum_is_lost(
        &node.trust,
        addresses.collect(),
        own_voters,
        log.damage.is_none(),
    )
    .await?;
    let mut next = Node::clone(node);
    next.identity.log_epoch += 1;
    let (last_index, damage) = (log.last_index, log.damage.clone().unwrap_or_default());
    let (new_log, next) = blocking(move || {
        let new_log = log.recover(&next.settings, &next.identity);
        Ok((new_log.map_err(MembershipError::NewLog)?, next))
    })
    .await?;
    let paths = node.paths();
    let log_epoch = next.identity.log_epoch;
    FirstStart::Recovery {
        log_epoch,
        from_bucket: false,
        with_archives: false,
    }
    .write(&paths)
    .map_err(MembershipError::FirstStart)?;
    next.identity.replace(&paths)?;
    let removed = others
        .iter()
        .map(|(id, address)| format!("{id} at {address}"));
    let old_directories = recovery::log_directories(node).into_iter();
    let response = RecoverResponse {
        cluster_id: next.identity.cluster_id.clone(),
        node_id: own,
        name: next.identity.name.clone(),
        last_index,
        damage: damage.reason,
        lost_entries: damage.lost_entries,
        index: new_log.index,
        state_hash: new_log.state_hash,
        generation: log_epoch,
        removed: removed.collect(),
        set_aside: old_directories
            .map(|path| path.display().to_string())
            .collect(),
    };
    Ok((Arc::new(next), response))
}

/// Fails if a majority of the voters responds. `others` are checked over the network. `own_voters`
/// is 1 if this node is a voter, and otherwise 0. A voter with a damaged log does not count as
/// responding.
async fn ensure_quorum_is_lost(
    trust: &Trust,
    others: Vec<Endpoint>,
    own_voters: usize,
    own_log_is_intact: bool,
) -> Result<(), MembershipError> {
    let voters = others.len() + own_voters;
    let checks = others.iter().map(|address| async move {
        let can_vote = ready::can_vote(trust, address).await;
        can_vote.then(|| address.to_string())
    });
    let responding: Vec<String> = join_all(checks).await.into_iter().flatten().collect();
    let own_votes = if own_log_is_intact { own_voters } else { 0 };
    if responding.len() + own_votes > voters / 2 {
        return Err(MembershipError::Quorum { responding, voters });
    }
    Ok(())
}
