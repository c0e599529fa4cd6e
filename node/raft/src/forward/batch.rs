//! Commits batches of proposals, on this node or through the leader.

use std::error::Error as _;
use std::time::Duration;

use bytes::Bytes;
use fleet_proto::internal::raft_propose_response::Outcome;
use fleet_proto::internal::{
    RaftApplied, RaftNotLeader, RaftProposeBatchRequest, RaftProposeResponse, RaftTooLarge,
    RaftUnknown,
};
use futures::TryStreamExt as _;
use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::{ClientWriteError, Fatal};
use openraft::raft::WriteOption;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tonic::{Code, Status};

use crate::handle::Handle;
use crate::leadership::Peer;
use crate::options::MAX_PROPOSAL_BYTES;
use crate::proposal_queue::{Applied, Attempt, PendingProposal};
use crate::transport::{Purpose, describe};
use crate::types::{Proposal, TypeConfig};

/// How long a batch waits for the previous one. Bounds the added latency on slow disks and links.
const MAX_WAIT: Duration = Duration::from_millis(20);

/// The pause after a batch of several proposals, so that the next batch can fill. There is no pause
/// after a single proposal, so a lone caller is not delayed.
const GROUP_DELAY: Duration = Duration::from_millis(1);

impl Handle {
    /// Proposes `payload` in the next batch, without retrying. The payload must not exceed
    /// [`MAX_PROPOSAL_BYTES`].
    pub(super) async fn submit(&self, payload: Bytes, deadline: Instant) -> Attempt {
        let (reply, answer) = oneshot::channel();
        let pending = PendingProposal {
            payload,
            deadline,
            reply,
        };
        if self.core().proposals.push(pending) {
            tokio::spawn(self.clone().send_batches());
        }
        match timeout_at(deadline, answer).await {
            Ok(Ok(attempt)) => attempt,
            Ok(Err(_)) => Attempt::Unknown("the leader did not respond".to_owned()),
            Err(_) => Attempt::Unknown("not committed in time".to_owned()),
        }
    }

    async fn send_batches(self) {
        while let Some(batch) = self.core().proposals.next_batch() {
            let concurrent = batch.len() > 1;
            let mut send_future = Box::pin(self.clone().send_batch(batch));
            if timeout(MAX_WAIT, &mut send_future).await.is_err() {
                tokio::spawn(send_future);
            } else if concurrent {
                sleep(GROUP_DELAY).await;
            }
        }
    }

    async fn send_batch(self, batch: Vec<PendingProposal>) {
        let Some(deadline) = batch.iter().map(|pending| pending.deadline).max() else {
            return;
        };
        let (payloads, replies): (Vec<_>, Vec<_>) = batch
            .into_iter()
            .map(|pending| (pending.payload, pending.reply))
            .unzip();
        let attempts = self.propose_batch(payloads, deadline).await;
        for (reply, attempt) in replies.into_iter().zip(attempts) {
            // The caller may have given up.
            let _ = reply.send(attempt);
        }
    }

    /// Returns the results in the order of `payloads`.
    async fn propose_batch(&self, payloads: Vec<Bytes>, deadline: Instant) -> Vec<Attempt> {
        let count = payloads.len();
        let Some(leader) = self.leader() else {
            return vec![Attempt::NotAppended("no leader is known".to_owned()); count];
        };
        if leader.id == self.node_id() {
            return self.propose_locally(payloads, deadline).await;
        }
        let reason = tokio::select! {
            attempts = self.propose_remotely(&leader, payloads, deadline) => return attempts,
            () = sleep_until(deadline) => "did not answer in time",
            () = self.silence_timeout(|| self.core().leader_contact.silence(leader.id)) => {
                "stopped sending heartbeats before it answered"
            }
        };
        vec![Attempt::Unknown(format!("node {} {reason}", leader.id)); count]
    }

    async fn propose_locally(&self, payloads: Vec<Bytes>, deadline: Instant) -> Vec<Attempt> {
        let core = self.core();
        let count = payloads.len();
        let time_ms = (core.clock)();
        let proposals = payloads
            .into_iter()
            .map(|payload| Proposal { time_ms, payload });
        let proposals: Vec<_> = proposals.collect();
        let mut attempts = Vec::with_capacity(count);
        let write = async {
            let options = WriteOption::default();
            let mut results = core.raft.client_write_many(proposals, options).await?;
            while let Some(result) = results.try_next().await? {
                attempts.push(match result {
                    Ok(written) => Attempt::Applied(Applied {
                        index: written.log_id.index,
                        answer: written.response,
                    }),
                    Err(ClientWriteError::ForwardToLeader(forward)) => Attempt::NotAppended(
                        format!("this node cannot lead now ({:?})", forward.reason),
                    ),
                    Err(error) => Attempt::Unknown(error.to_string()),
                });
            }
            Ok::<_, Fatal<TypeConfig>>(())
        };
        let reason = tokio::select! {
            written = write => match written {
                Ok(()) => return attempts,
                Err(error) => error.to_string(),
            },
            () = sleep_until(deadline) => "not committed in time".to_owned(),
            () = self.silence_timeout(|| self.quorum_silence()) => {
                "the quorum was lost while the proposal waited".to_owned()
            }
        };
        attempts.resize(count, Attempt::Unknown(reason));
        attempts
    }

    async fn propose_remotely(
        &self,
        leader: &Peer,
        payloads: Vec<Bytes>,
        deadline: Instant,
    ) -> Vec<Attempt> {
        let core = self.core();
        let mut client = match core
            .pool
            .client(leader.id, &leader.address, Purpose::Forward)
        {
            Ok(client) => client,
            Err(error) => return vec![Attempt::NotAppended(error); payloads.len()],
        };
        let timeout_ms = deadline
            .saturating_duration_since(Instant::now())
            .as_millis() as u64;
        let count = payloads.len();
        let batch = RaftProposeBatchRequest {
            payloads,
            timeout_ms,
        };
        match client
            .propose_batch(core.call_metadata.request(leader.id, batch))
            .await
        {
            Ok(response) => {
                let responses = response.into_inner().responses.into_iter();
                responses
                    .map(|response| decode(response, leader.id))
                    .collect()
            }
            Err(status) => vec![attempt_from_status(&status); count],
        }
    }

    /// Returns the time since a quorum last responded to this leader.
    fn quorum_silence(&self) -> Duration {
        // A single voter is its own quorum, however slow its disk is.
        if self.members().voters.into_keys().eq([self.node_id()]) {
            return Duration::ZERO;
        }
        let acked = self
            .core()
            .raft
            .metrics()
            .borrow_watched()
            .last_quorum_acked;
        acked.map_or(Duration::MAX, |acked| acked.into_inner().elapsed())
    }

    /// Resolves when this call has waited for `Timers::unavailable_after` and `silence`, the time
    /// since the last contact, is at least as long.
    async fn silence_timeout(&self, silence: impl Fn() -> Duration) {
        let limit = self.core().timers.unavailable_after;
        let mut silent = Duration::ZERO;
        while silent < limit {
            sleep(limit - silent).await;
            silent = silence();
        }
    }
}

/// Answers proposals that another node forwarded. They are not forwarded again.
pub(crate) async fn answer_proposals(
    handle: &Handle,
    payloads: Vec<Bytes>,
    timeout_ms: u64,
) -> Vec<RaftProposeResponse> {
    if payloads.iter().map(Bytes::len).sum::<usize>() > MAX_PROPOSAL_BYTES {
        let limit = MAX_PROPOSAL_BYTES as u64;
        let outcome = Some(Outcome::TooLarge(RaftTooLarge { limit }));
        return vec![RaftProposeResponse { outcome }; payloads.len()];
    }
    let deadline = Instant::now() + Duration::from_millis(timeout_ms);
    let attempts = handle.propose_locally(payloads, deadline).await;
    attempts.into_iter().map(encode).collect()
}

fn encode(attempt: Attempt) -> RaftProposeResponse {
    let outcome = Some(match attempt {
        Attempt::Applied(Applied { index, answer }) => {
            Outcome::Applied(RaftApplied { index, answer })
        }
        Attempt::NotAppended(_) => Outcome::NotLeader(RaftNotLeader {}),
        Attempt::Unknown(reason) => Outcome::Unknown(RaftUnknown { reason }),
    });
    RaftProposeResponse { outcome }
}

fn decode(response: RaftProposeResponse, leader: u64) -> Attempt {
    match response.outcome {
        Some(Outcome::Applied(RaftApplied { index, answer })) => {
            Attempt::Applied(Applied { index, answer })
        }
        Some(Outcome::NotLeader(_)) => {
            Attempt::NotAppended(format!("node {leader} cannot lead now"))
        }
        Some(Outcome::TooLarge(_)) => {
            Attempt::NotAppended(format!("node {leader} refused the proposal as too large"))
        }
        Some(Outcome::Unknown(unknown)) => Attempt::Unknown(unknown.reason),
        None => Attempt::Unknown("the leader sent an empty response".to_owned()),
    }
}

fn attempt_from_status(status: &Status) -> Attempt {
    if never_arrived(status) {
        Attempt::NotAppended(describe(status))
    } else {
        Attempt::Unknown(describe(status))
    }
}

/// Whether a call certainly never reached Raft on the other node: there was no connection, or the
/// call was refused before its handler ran.
fn never_arrived(status: &Status) -> bool {
    let refused = [
        Code::Unauthenticated,
        Code::FailedPrecondition,
        Code::Unimplemented,
    ];
    if refused.contains(&status.code()) {
        return true;
    }
    let mut causes = std::iter::successors(status.source(), |&cause| cause.source());
    causes.any(|cause| cause.is::<tonic::ConnectError>())
}
