//! The client for one peer. Its calls for appends and snapshots are in sibling modules.

use std::future::Future;
use std::time::Duration;

use fleet_proto::internal::{RaftVoteRequest, raft_client::RaftClient};
use openraft::RaftNetworkFactory;
use openraft::errors::{RPCError, Unreachable};
use openraft::impls::BasicNode;
use openraft::network::{Backoff, NetBackoff, NetTransferLeader, NetVote, RPCOption};
use openraft::raft::{TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse};
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use super::call_metadata::mark_unmigrated;
use super::message::{transfer_response_from_proto, transfer_to_proto, vote_response_from_proto};
use super::{CallMetadata, Pool, Purpose, Voters};
use crate::options::MigrationCheck;
use crate::types::TypeConfig;

pub(super) type RpcError = RPCError<TypeConfig>;

/// Creates the clients for openraft, and holds what they have in common.
#[derive(Clone)]
pub(crate) struct NetworkFactory {
    pub(crate) pool: Pool,
    /// Adds the list of voters to vote requests.
    pub(crate) voters: Voters,
    pub(crate) call_metadata: CallMetadata,
    pub(crate) needs_migration: MigrationCheck,
    /// How long an append may wait for its response. It must allow for a slow fsync on the
    /// follower. A dead connection is detected separately, by pings.
    pub(crate) append_timeout: Duration,
}

/// A client for one peer and one purpose: log entries, snapshots, or small calls such as heartbeats
/// and votes (`Purpose::Control`). Each purpose has its own connection.
pub(crate) struct Network {
    pub(super) target: u64,
    pub(super) address: String,
    pub(super) purpose: Purpose,
    pub(super) common: NetworkFactory,
    /// The number of consecutive failures to open a stream.
    pub(super) open_failures: u32,
}

impl NetworkFactory {
    fn network(&self, target: u64, node: &BasicNode, purpose: Purpose) -> Network {
        Network {
            target,
            address: node.addr.clone(),
            purpose,
            common: self.clone(),
            open_failures: 0,
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for NetworkFactory {
    type Network = Network;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> Network {
        self.network(target, node, Purpose::Log)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &BasicNode) -> Network {
        self.network(target, node, Purpose::Control)
    }

    async fn new_snapshot_client(&mut self, target: u64, node: &BasicNode) -> Network {
        self.network(target, node, Purpose::Snapshot)
    }
}

impl Network {
    pub(super) fn client(&self, purpose: Purpose) -> Result<RaftClient<Channel>, RpcError> {
        self.common
            .pool
            .client(self.target, &self.address, purpose)
            .map_err(|error| self.unreachable(error))
    }

    pub(super) fn request<M>(&self, message: M) -> Request<M> {
        self.common.call_metadata.request(self.target, message)
    }

    fn vote_request(&self, vote: &VoteRequest<TypeConfig>) -> Request<RaftVoteRequest> {
        let mut request = self.request(self.common.voters.encode(vote));
        if (self.common.needs_migration)() {
            mark_unmigrated(&mut request);
        }
        request
    }

    /// Makes a call with a deadline. Every failure is reported as unreachable, because openraft
    /// then backs off. It would retry a "network error" at once.
    async fn call<M>(
        &self,
        timeout: Duration,
        call: impl Future<Output = Result<Response<M>, Status>>,
    ) -> Result<M, RpcError> {
        match tokio::time::timeout(timeout, call).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(self.unreachable(describe(&status))),
            Err(_) => Err(self.unreachable(format!("no answer within {timeout:?}"))),
        }
    }

    pub(super) fn unreachable(&self, what: impl std::fmt::Display) -> RpcError {
        let text = format!("node {} at {}: {what}", self.target, self.address);
        RPCError::Unreachable(Unreachable::from_string(text))
    }
}

impl NetVote<TypeConfig> for Network {
    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let mut client = self.client(Purpose::Control)?;
        let request = self.vote_request(&request);
        let response = self.call(option.soft_ttl(), client.vote(request)).await?;
        vote_response_from_proto(&response).map_err(|error| self.unreachable(error))
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let mut client = self.client(Purpose::Control)?;
        let request = self.vote_request(&request);
        let response = self
            .call(option.soft_ttl(), client.pre_vote(request))
            .await?;
        vote_response_from_proto(&response).map_err(|error| self.unreachable(error))
    }
}

impl NetTransferLeader<TypeConfig> for Network {
    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcError> {
        let mut client = self.client(Purpose::Control)?;
        let request = self.request(transfer_to_proto(&request));
        let response = self
            .call(option.soft_ttl(), client.transfer_leader(request))
            .await?;
        transfer_response_from_proto(response).map_err(|error| self.unreachable(error))
    }
}

impl NetBackoff<TypeConfig> for Network {
    fn backoff(&self) -> Option<Backoff> {
        // Use the default of openraft: 200 ms, doubling up to one second.
        None
    }
}

pub(crate) fn describe(status: &Status) -> String {
    format!("{:?}: {}", status.code(), status.message())
}
