//! Adds the list of voters to this node's vote requests. A recipient with a damaged log may have
//! lost the membership entries, and needs the list to ask the other voters how far their logs go.

use std::sync::{Arc, OnceLock};

use fleet_proto::internal::RaftVoteRequest;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::metrics::RaftMetrics;
use openraft::raft::VoteRequest;
use openraft::type_config::alias::WatchReceiverOf;

use super::message::vote_request_to_proto;
use crate::applier::Raft;
use crate::types::TypeConfig;

/// Empty until [`Voters::attach`], because the network is created before openraft starts.
#[derive(Clone, Default)]
pub(crate) struct Voters(Arc<OnceLock<WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>>>);

impl Voters {
    pub(crate) fn attach(&self, raft: &Raft) {
        self.0.get_or_init(|| raft.metrics());
    }

    /// Encodes a vote request and adds the voters.
    pub(super) fn encode(&self, request: &VoteRequest<TypeConfig>) -> RaftVoteRequest {
        let mut message = vote_request_to_proto(request);
        if let Some(metrics) = self.0.get() {
            let stored = metrics.borrow_watched().membership_config.clone();
            let membership = stored.membership();
            let with_address = |id| Some((id, membership.get_node(&id)?.addr.clone()));
            message.voters = membership.voter_ids().filter_map(with_address).collect();
        }
        message
    }
}
