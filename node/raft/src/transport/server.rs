//! The gRPC service that other control nodes call.

use std::pin::Pin;
use std::sync::{Arc, OnceLock};

use fleet_proto::internal::raft_server::{Raft as RaftRpc, RaftServer};
use fleet_proto::internal::{
    RaftAppendRequest, RaftAppendResponse, RaftFetchSnapshotRequest, RaftProposeBatchRequest,
    RaftProposeBatchResponse, RaftReadIndexRequest, RaftReadIndexResponse, RaftSnapshotPart,
    RaftSnapshotResponse, RaftStateHashRequest, RaftStateHashResponse, RaftTransferRequest,
    RaftTransferResponse, RaftVoteRequest, RaftVoteResponse,
};
use futures::{Stream, StreamExt};
use openraft::raft::AppendEntriesRequest;
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status, Streaming};

use super::call_metadata::Caller;
use super::granted::LastGrantedVote;
use super::message::{
    append_from_proto, append_response_to_proto, malformed, transfer_from_proto,
    transfer_response_to_proto, vote_request_from_proto, vote_response_to_proto,
};
use super::{MAX_MESSAGE_BYTES, receive_snapshot};
use crate::codec::vote_to_proto;
use crate::forward;
use crate::handle::Handle;
use crate::leader_watch::LeaderWatch;
use crate::types::{TypeConfig, Vote};
use crate::{divergence, repair};

/// Handles the calls of other control nodes.
#[derive(Clone)]
pub struct Service {
    handle: Handle,
    // Only one snapshot is received at a time, because two would compete for the disk.
    receiving: Arc<Semaphore>,
    // Records which process got the vote, because a cloned machine has the same node id as its
    // original. Locked while a vote is decided, so that the next caller sees the result.
    last_vote: Arc<tokio::sync::Mutex<LastGrantedVote>>,
}

impl Handle {
    /// Returns the gRPC service for the node's server. The server should enable HTTP/2 keepalive
    /// and `tcp_nodelay`.
    pub fn service(&self) -> RaftServer<Service> {
        let service = Service {
            handle: self.clone(),
            receiving: Arc::new(Semaphore::new(1)),
            last_vote: Arc::default(),
        };
        RaftServer::new(service)
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES)
    }
}

impl Service {
    fn check_caller<M>(&self, request: Request<M>) -> Result<M, Status> {
        self.check_and_identify_caller(request)
            .map(|(_, message)| message)
    }

    fn check_and_identify_caller<M>(&self, request: Request<M>) -> Result<(Caller, M), Status> {
        let caller = self.handle.core().call_metadata.check(request.metadata())?;
        self.refuse_removed_node(caller)?;
        Ok((caller, request.into_inner()))
    }

    fn refuse_removed_node(&self, caller: Caller) -> Result<(), Status> {
        match (self.handle.core().removal_reason)(caller.node) {
            Some(why) => Err(Status::permission_denied(why)),
            None => Ok(()),
        }
    }
}

#[tonic::async_trait]
impl RaftRpc for Service {
    type AppendStream = Pin<Box<dyn Stream<Item = Result<RaftAppendResponse, Status>> + Send>>;

    async fn append(
        &self,
        request: Request<Streaming<RaftAppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        let (caller, requests) = self.check_and_identify_caller(request)?;
        // The error that ended the request stream, if any. It is sent after the last response.
        let failure = Arc::new(OnceLock::new());
        let sender = AppendSender {
            service: self.clone(),
            caller,
            watch: LeaderWatch::new(self.handle.clone(), caller.node),
        };
        let requests = decode_requests(requests, sender, failure.clone());
        let raft = &self.handle.core().raft;
        let answers = raft
            .stream_append(requests)
            .map(|answer| answer.map(append_response_to_proto).map_err(stopped));
        let last = futures::stream::once(async move { failure.get().cloned() })
            .filter_map(|failure| async move { failure.map(Err) });
        Ok(Response::new(Box::pin(answers.chain(last))))
    }

    async fn vote(
        &self,
        request: Request<RaftVoteRequest>,
    ) -> Result<Response<RaftVoteResponse>, Status> {
        let (caller, request) = self.check_and_identify_caller(request)?;
        // A node whose damaged log was rebuilt may lack entries that it has acknowledged. Until it
        // has them again (the repair), stricter election rules apply.
        if !repair::may_vote(&self.handle, &request).await {
            return Err(Status::unavailable("this node's log is being repaired"));
        }
        let request = vote_request_from_proto(&request).map_err(malformed)?;
        let vote = request.vote;
        let mut last_vote = self.last_vote.lock().await;
        last_vote.check(&vote, caller)?;
        let raft = &self.handle.core().raft;
        let response = raft.vote(request).await.map_err(stopped)?;
        if response.vote_granted {
            last_vote.remember(&vote, caller);
        }
        Ok(Response::new(vote_response_to_proto(&response)))
    }

    async fn pre_vote(
        &self,
        request: Request<RaftVoteRequest>,
    ) -> Result<Response<RaftVoteResponse>, Status> {
        let message = self.check_caller(request)?;
        let request = vote_request_from_proto(&message).map_err(malformed)?;
        let raft = &self.handle.core().raft;
        let mut response = raft.pre_vote(request).await.map_err(stopped)?;
        response.vote_granted =
            response.vote_granted && repair::may_vote(&self.handle, &message).await;
        Ok(Response::new(vote_response_to_proto(&response)))
    }

    async fn transfer_leader(
        &self,
        request: Request<RaftTransferRequest>,
    ) -> Result<Response<RaftTransferResponse>, Status> {
        let request = transfer_from_proto(&self.check_caller(request)?).map_err(malformed)?;
        if *request.to_node_id() == self.handle.node_id() && !self.handle.may_lead() {
            return Err(Status::unavailable(
                "this node is being repaired and cannot lead",
            ));
        }
        let raft = &self.handle.core().raft;
        let response = raft
            .handle_transfer_leader(request)
            .await
            .map_err(stopped)?;
        Ok(Response::new(transfer_response_to_proto(response)))
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<RaftSnapshotPart>>,
    ) -> Result<Response<RaftSnapshotResponse>, Status> {
        let parts = self.check_caller(request)?;
        let _permit = self
            .receiving
            .try_acquire()
            .map_err(|_| Status::resource_exhausted("another snapshot is being received"))?;
        let (vote, snapshot) = receive_snapshot(&self.handle.core().snapshots, parts).await?;
        let raft = &self.handle.core().raft;
        let response = raft
            .install_full_snapshot(vote, snapshot)
            .await
            .map_err(stopped)?;
        Ok(Response::new(RaftSnapshotResponse {
            vote: Some(vote_to_proto(&response.vote)),
        }))
    }

    async fn state_hash(
        &self,
        request: Request<RaftStateHashRequest>,
    ) -> Result<Response<RaftStateHashResponse>, Status> {
        let sha256 = divergence::answer_hash(&self.handle, self.check_caller(request)?).await;
        Ok(Response::new(RaftStateHashResponse { sha256 }))
    }

    type FetchSnapshotStream = Pin<Box<dyn Stream<Item = Result<RaftSnapshotPart, Status>> + Send>>;

    /// Sends the state at a log index to a replica whose own state differs from the majority.
    async fn fetch_snapshot(
        &self,
        request: Request<RaftFetchSnapshotRequest>,
    ) -> Result<Response<Self::FetchSnapshotStream>, Status> {
        let index = self.check_caller(request)?.index;
        let file = divergence::answer_fetch(&self.handle, index).await?;
        // Send a placeholder vote. The receiver of a fetched snapshot ignores it, because this node
        // does not have to be the leader.
        let parts = super::snapshot::parts(&Vote::new(0, 0), file);
        Ok(Response::new(Box::pin(parts.map(Ok))))
    }

    async fn propose_batch(
        &self,
        request: Request<RaftProposeBatchRequest>,
    ) -> Result<Response<RaftProposeBatchResponse>, Status> {
        let (caller, request) = self.check_and_identify_caller(request)?;
        let responses =
            forward::answer_proposals(&self.handle, request.payloads, request.timeout_ms).await;
        self.handle
            .core()
            .pool
            .awaits_commit(caller.node)
            .notify_one();
        Ok(Response::new(RaftProposeBatchResponse { responses }))
    }

    async fn read_index(
        &self,
        request: Request<RaftReadIndexRequest>,
    ) -> Result<Response<RaftReadIndexResponse>, Status> {
        self.check_caller(request)?;
        Ok(Response::new(
            forward::answer_read_index(&self.handle).await,
        ))
    }
}

/// The sender of an open append stream.
struct AppendSender {
    service: Service,
    caller: Caller,
    /// Starts an election early if the stream ends because the leader's process has died.
    watch: LeaderWatch,
}

/// Decodes the requests. The stream ends at the first transport error, malformed request, or
/// request from a removed node, and that error is stored in `failure`.
fn decode_requests(
    requests: Streaming<RaftAppendRequest>,
    sender: AppendSender,
    failure: Arc<OnceLock<Status>>,
) -> impl Stream<Item = AppendEntriesRequest<TypeConfig>> + Send {
    let parts = (requests, sender, failure);
    futures::stream::unfold(parts, |(mut requests, mut sender, failure)| async move {
        let status = match requests.message().await {
            Ok(None) => {
                sender.watch.on_clean_end();
                return None;
            }
            Ok(Some(request)) => {
                sender.watch.on_request();
                let request = append_from_proto(request).map_err(malformed);
                match sender
                    .service
                    .refuse_removed_node(sender.caller)
                    .and(request)
                {
                    Ok(request) => return Some((request, (requests, sender, failure))),
                    Err(status) => status,
                }
            }
            Err(status) => status,
        };
        failure.get_or_init(|| status);
        None
    })
}

fn stopped(error: impl std::fmt::Display) -> Status {
    Status::unavailable(error.to_string())
}
