//! Election rules during a repair, which is the time from the rebuild of a damaged Raft log store
//! until the node has the lost entries again.
//!
//! Raft relies on a voter to refuse a candidate that lacks an entry the voter has acknowledged. A
//! node with a damaged log cannot make that comparison, so it supports a candidate, itself
//! included, only if [`is_electable`] holds. docs/architecture.md explains why this is sufficient.

use std::collections::BTreeMap;
use std::io;

use fleet_proto::internal::{RaftRepair, RaftVote, RaftVoteRequest};
use futures::future::join_all;
use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::time::{sleep, timeout};

use super::log_store::{self, LogIo, MetaKey};
use super::transport::Purpose;
use super::types::LogId;
use super::{Fault, Handle, codec};

/// The last repair of a store.
pub(super) fn read_last(io: &dyn LogIo) -> io::Result<Option<RaftRepair>> {
    log_store::read_meta(io, MetaKey::Repair)
}

/// The last repair of a store, unless it is complete.
pub(super) fn unfinished(io: &dyn LogIo) -> io::Result<Option<RaftRepair>> {
    let last = log_store::last_id(io)?;
    Ok(read_last(io)?.filter(|repair| !is_complete(repair, last)))
}

/// Returns whether a log that ends at `last` has an entry from a later term than the one in which
/// the damage occurred. Such a log contains everything that was committed before the damage.
pub(super) fn is_complete(repair: &RaftRepair, last: Option<LogId>) -> bool {
    last.is_some_and(|last| last.committed_leader_id().term > repair.term)
}

/// Waits until this node's own log satisfies [`is_electable`].
pub(super) async fn wait_until_electable(handle: &Handle, repair: &RaftRepair) {
    let core = handle.core();
    loop {
        let last = core.raft.data_metrics().borrow_watched().last_log;
        if is_electable(handle, repair, last, &handle.members().voters).await {
            return;
        }
        sleep(core.timers.election_min).await;
    }
}

/// Whether this node may consider a request for its vote.
pub(super) async fn may_vote(handle: &Handle, request: &RaftVoteRequest) -> bool {
    let core = handle.core();
    let damaged = matches!(*core.fault.borrow(), Some(Fault::LogDamaged { .. }));
    let Some(repair) = core.repair.as_ref().filter(|_| damaged) else {
        return true;
    };
    let last = request.last_log_id.as_ref().map(codec::log_id_from_proto);
    let voters = request.voters.clone().into_iter().collect();
    is_electable(handle, repair, last, &voters).await
}

/// Whether a log that ends at `last` holds everything that this node is known to have lost, and
/// every committed entry that still exists on any voter. False if a voter must be asked and does
/// not answer.
async fn is_electable(
    handle: &Handle,
    repair: &RaftRepair,
    last: Option<LogId>,
    voters: &BTreeMap<u64, String>,
) -> bool {
    if is_complete(repair, last) {
        return true;
    }
    let Some(end) = last.map(|id| (id.committed_leader_id().term, id.index)) else {
        return false;
    };
    let own_id = handle.node_id();
    // `repair.lost` is the highest position that this node is known to have lost.
    if !voters.contains_key(&own_id)
        || repair
            .lost
            .is_some_and(|lost| end < (lost.term, lost.index))
    {
        return false;
    }
    let others = voters.iter().filter(|(id, _)| **id != own_id);
    let answers = join_all(others.map(|(id, address)| is_ahead(handle, *id, address, last))).await;
    answers.iter().all(|ahead| *ahead == Some(false))
}

/// Whether the log of a node ends after `last`; `None` if it does not answer.
async fn is_ahead(handle: &Handle, node: u64, address: &str, last: Option<LogId>) -> Option<bool> {
    let core = handle.core();
    let mut client = core.pool.client(node, address, Purpose::Control).ok()?;
    // Ask with a pre-vote: it changes nothing, and every version of fleet answers it with its last
    // log id.
    let probe = RaftVoteRequest {
        vote: Some(RaftVote::default()),
        ..RaftVoteRequest::default()
    };
    let call = client.pre_vote(core.call_metadata.request(node, probe));
    let answer = timeout(core.timers.election_max, call).await.ok()?.ok()?;
    let their_last = answer.get_ref().last_log_id.as_ref();
    Some(their_last.map(codec::log_id_from_proto) > last)
}
