//! The calls a node answers.

use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fleet_proto::internal::raft_server::Raft as RaftRpc;
use fleet_proto::internal::raft_snapshot_part::Part;
use fleet_proto::internal::{
    RaftAppendRequest, RaftAppendResponse, RaftFetchSnapshotRequest, RaftProposeBatchRequest,
    RaftProposeBatchResponse, RaftProposeRequest, RaftProposeResponse, RaftReadIndexRequest,
    RaftReadIndexResponse, RaftSnapshotPart, RaftSnapshotResponse, RaftStateHashRequest,
    RaftStateHashResponse, RaftTransferRequest, RaftTransferResponse, RaftVoteRequest,
    RaftVoteResponse,
};
use futures::{Stream, StreamExt};
use openraft::Snapshot;
use openraft::raft::AppendEntriesRequest;
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status, Streaming};

use super::credentials::Caller;
use super::granted::Granted;
use super::message::{
    append_from_proto, appended_to_proto, transfer_from_proto, transferred_to_proto,
    vote_request_from_proto, vote_response_to_proto,
};
use crate::codec::{DecodeError, vote_required, vote_to_proto};
use crate::forward;
use crate::handle::Handle;
use crate::snapshot::{Incoming, SnapshotDir, SnapshotError};
use crate::types::{TypeConfig, Vote};
use crate::vigil::Vigil;
use crate::{divergence, repair};

/// Longest silence within a snapshot that is being received. A sender that paces itself is never
/// silent for that long.
const SNAPSHOT_SILENCE: Duration = Duration::from_secs(10);

/// Answers the other control nodes.
#[derive(Clone)]
pub struct Service {
    handle: Handle,
    // One snapshot at a time: two would only fight for the disk.
    receiving: Arc<Semaphore>,
    // Held while a vote is decided: the next caller must find what came of it.
    granted: Arc<tokio::sync::Mutex<Granted>>,
}

impl Service {
    pub(crate) fn new(handle: Handle) -> Self {
        Self {
            handle,
            receiving: Arc::new(Semaphore::new(1)),
            granted: Arc::default(),
        }
    }

    fn accept<M>(&self, request: Request<M>) -> Result<M, Status> {
        self.accept_from(request).map(|(_, message)| message)
    }

    fn accept_from<M>(&self, request: Request<M>) -> Result<(Caller, M), Status> {
        let caller = self.handle.core().credentials.check(request.metadata())?;
        self.admit(caller)?;
        Ok((caller, request.into_inner()))
    }

    fn admit(&self, caller: Caller) -> Result<(), Status> {
        match (self.handle.core().expelled)(caller.node) {
            Some(why) => Err(Status::permission_denied(why)),
            None => Ok(()),
        }
    }
}

/// Receives a snapshot into a temporary file and verifies it.
pub(crate) async fn receive_snapshot(
    dir: &SnapshotDir,
    mut parts: Streaming<RaftSnapshotPart>,
) -> Result<(Vote, Snapshotted), Status> {
    let Some(Part::Start(start)) = next_part(&mut parts).await? else {
        return Err(Status::invalid_argument("a snapshot begins with its start"));
    };
    let vote = vote_required(start.vote.as_ref(), "RaftSnapshotStart").map_err(malformed)?;
    let mut incoming = Incoming::start(dir, start.length).map_err(unusable)?;
    loop {
        match next_part(&mut parts).await? {
            Some(Part::Data(bytes)) => {
                incoming = blocking(move || {
                    incoming.write(&bytes)?;
                    Ok(incoming)
                })
                .await?;
            }
            Some(Part::End(end)) => {
                let (meta, snapshot) = blocking(move || incoming.finish(&end.sha256)).await?;
                return Ok((vote, Snapshot { meta, snapshot }));
            }
            Some(Part::Start(_)) => return Err(Status::invalid_argument("a second start")),
            None => return Err(Status::aborted("the snapshot ended early")),
        }
    }
}

type Snapshotted = crate::applier::RaftSnapshot;

#[tonic::async_trait]
impl RaftRpc for Service {
    type AppendStream = Pin<Box<dyn Stream<Item = Result<RaftAppendResponse, Status>> + Send>>;

    async fn append(
        &self,
        request: Request<Streaming<RaftAppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        let (caller, requests) = self.accept_from(request)?;
        // What ended the requests, if it was not their end: told after the last answer.
        let failure = Arc::new(Mutex::new(None));
        let sender = Sender {
            service: self.clone(),
            caller,
            vigil: Vigil::new(self.handle.clone(), caller.node),
        };
        let requests = decoded(requests, sender, failure.clone());
        let answers = self
            .handle
            .core()
            .raft
            .stream_append(requests)
            .map(|answer| match answer {
                Ok(result) => Ok(appended_to_proto(result)),
                Err(fatal) => Err(Status::unavailable(fatal.to_string())),
            });
        let last = futures::stream::once(async move { take(&failure) })
            .filter_map(|failure| async move { failure.map(Err) });
        Ok(Response::new(Box::pin(answers.chain(last))))
    }

    async fn vote(
        &self,
        request: Request<RaftVoteRequest>,
    ) -> Result<Response<RaftVoteResponse>, Status> {
        let (caller, request) = self.accept_from(request)?;
        if !repair::may_vote(&self.handle, &request).await {
            return Err(Status::unavailable("this node's log is being repaired"));
        }
        let request = vote_request_from_proto(&request).map_err(malformed)?;
        let asked = request.vote;
        let mut granted = self.granted.lock().await;
        granted.check(&asked, caller)?;
        let raft = &self.handle.core().raft;
        let response = raft.vote(request).await.map_err(stopped)?;
        if response.vote_granted {
            granted.remember(&asked, caller);
        }
        Ok(Response::new(vote_response_to_proto(&response)))
    }

    async fn pre_vote(
        &self,
        request: Request<RaftVoteRequest>,
    ) -> Result<Response<RaftVoteResponse>, Status> {
        let message = self.accept(request)?;
        let request = vote_request_from_proto(&message).map_err(malformed)?;
        let mut response = self
            .handle
            .core()
            .raft
            .pre_vote(request)
            .await
            .map_err(stopped)?;
        response.vote_granted =
            response.vote_granted && repair::may_vote(&self.handle, &message).await;
        Ok(Response::new(vote_response_to_proto(&response)))
    }

    async fn transfer_leader(
        &self,
        request: Request<RaftTransferRequest>,
    ) -> Result<Response<RaftTransferResponse>, Status> {
        let request = transfer_from_proto(&self.accept(request)?).map_err(malformed)?;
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
        Ok(Response::new(transferred_to_proto(response)))
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<RaftSnapshotPart>>,
    ) -> Result<Response<RaftSnapshotResponse>, Status> {
        let parts = self.accept(request)?;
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
        let sha256 = divergence::answer_hash(&self.handle, self.accept(request)?).await;
        Ok(Response::new(RaftStateHashResponse { sha256 }))
    }

    type FetchSnapshotStream = Pin<Box<dyn Stream<Item = Result<RaftSnapshotPart, Status>> + Send>>;

    async fn fetch_snapshot(
        &self,
        request: Request<RaftFetchSnapshotRequest>,
    ) -> Result<Response<Self::FetchSnapshotStream>, Status> {
        let index = self.accept(request)?.index;
        let file = divergence::answer_fetch(&self.handle, index).await?;
        // The receiver ignores the vote: the sender does not have to be the leader.
        let rate = self.handle.core().snapshot_bytes_per_second;
        let parts = super::snapshot::parts(&Vote::new(0, 0), file, rate);
        Ok(Response::new(Box::pin(parts.map(Ok))))
    }

    async fn propose(
        &self,
        request: Request<RaftProposeRequest>,
    ) -> Result<Response<RaftProposeResponse>, Status> {
        let request = self.accept(request)?;
        let answer =
            forward::answer_proposals(&self.handle, vec![request.payload], request.timeout_ms);
        Ok(Response::new(answer.await.pop().unwrap_or_default()))
    }

    async fn propose_batch(
        &self,
        request: Request<RaftProposeBatchRequest>,
    ) -> Result<Response<RaftProposeBatchResponse>, Status> {
        let request = self.accept(request)?;
        let responses =
            forward::answer_proposals(&self.handle, request.payloads, request.timeout_ms).await;
        Ok(Response::new(RaftProposeBatchResponse { responses }))
    }

    async fn read_index(
        &self,
        request: Request<RaftReadIndexRequest>,
    ) -> Result<Response<RaftReadIndexResponse>, Status> {
        self.accept(request)?;
        Ok(Response::new(
            forward::answer_read_index(&self.handle).await,
        ))
    }
}

/// Whoever sends appends, as long as its stream is open.
struct Sender {
    service: Service,
    caller: Caller,
    vigil: Vigil,
}

/// The requests up to the first that fails, cannot be decoded or comes from a node that was removed
/// meanwhile, which is put into `failure`.
fn decoded(
    requests: Streaming<RaftAppendRequest>,
    sender: Sender,
    failure: Arc<Mutex<Option<Status>>>,
) -> impl Stream<Item = AppendEntriesRequest<TypeConfig>> + Send {
    let parts = (requests, sender, failure);
    futures::stream::unfold(parts, |(mut requests, mut sender, failure)| async move {
        let status = match requests.message().await {
            Ok(None) => {
                sender.vigil.closed();
                return None;
            }
            Ok(Some(request)) => {
                sender.vigil.received();
                let request = append_from_proto(request).map_err(malformed);
                match sender.service.admit(sender.caller).and(request) {
                    Ok(request) => return Some((request, (requests, sender, failure))),
                    Err(status) => status,
                }
            }
            Err(status) => status,
        };
        *failure
            .lock()
            .unwrap_or_else(|poisoned| poisoned.into_inner()) = Some(status);
        None
    })
}

fn take(failure: &Mutex<Option<Status>>) -> Option<Status> {
    failure
        .lock()
        .unwrap_or_else(|poisoned| poisoned.into_inner())
        .take()
}

async fn next_part(parts: &mut Streaming<RaftSnapshotPart>) -> Result<Option<Part>, Status> {
    let message = tokio::time::timeout(SNAPSHOT_SILENCE, parts.message())
        .await
        .map_err(|_| Status::deadline_exceeded("the sender of the snapshot went silent"))??;
    match message {
        None => Ok(None),
        Some(RaftSnapshotPart { part: Some(part) }) => Ok(Some(part)),
        Some(RaftSnapshotPart { part: None }) => Err(Status::invalid_argument("an empty part")),
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, SnapshotError> + Send + 'static,
) -> Result<T, Status> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| Status::internal(error.to_string()))?
        .map_err(unusable)
}

fn malformed(error: DecodeError) -> Status {
    Status::invalid_argument(error.to_string())
}

fn unusable(error: SnapshotError) -> Status {
    Status::data_loss(error.to_string())
}

fn stopped(error: impl std::fmt::Display) -> Status {
    Status::unavailable(error.to_string())
}
