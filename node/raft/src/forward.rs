//! Proposals and linearizable reads from any node.
//!
//! Only the leader can serve them, so other nodes forward them. The reported outcome must be
//! accurate. A proposal that was certainly not appended is retried for a short time and then
//! refused as unavailable. A proposal that may have been appended is never retried here and never
//! reported as refused.

mod batch;

use std::time::Duration;

use bytes::Bytes;
use fleet_proto::internal::{
    RaftNoQuorum, RaftNotLeader, RaftReadIndexRequest, RaftReadIndexResponse,
    raft_read_index_response,
};
use openraft::errors::{LinearizableReadError, RaftError};
use openraft::raft::ReadPolicy;
use tokio::time::{Instant, timeout_at};

pub(super) use batch::answer_proposals;

use super::error::{ProposeError, ReadError};
use super::handle::Handle;
use super::leadership::Peer;
use super::options::MAX_PROPOSAL_BYTES;
use super::proposal_queue::{Applied, Attempt};
use super::transport::{Purpose, describe};

/// The pause before a retry, unless the leadership changes first.
const RETRY_PAUSE: Duration = Duration::from_millis(25);

impl Handle {
    /// Proposes a payload from any node. Returns when the leader has committed and applied it.
    ///
    /// The leader adds a timestamp to the entry. Without a leader that has a quorum, this fails
    /// after [`super::Timers::unavailable_after`], even if `timeout` is longer.
    ///
    /// # Errors
    /// [`ProposeError::Unavailable`] if it was certainly not applied, [`ProposeError::Unknown`] if
    /// it may have been, and [`ProposeError::TooLarge`] above [`MAX_PROPOSAL_BYTES`].
    pub async fn propose(
        &self,
        payload: Bytes,
        timeout: Duration,
    ) -> Result<Applied, ProposeError> {
        if payload.len() > MAX_PROPOSAL_BYTES {
            let (size, limit) = (payload.len(), MAX_PROPOSAL_BYTES);
            return Err(ProposeError::TooLarge { size, limit });
        }
        let now = Instant::now();
        let deadline = now + timeout;
        let retry_deadline = deadline.min(now + self.core().timers.unavailable_after);
        loop {
            let attempt = match self.check_leader_responds(retry_deadline).await {
                Ok(()) => self.submit(payload.clone(), deadline).await,
                Err(reason) => Attempt::NotAppended(reason),
            };
            match attempt {
                Attempt::Applied(applied) => return Ok(applied),
                Attempt::Unknown(reason) => return Err(ProposeError::Unknown { reason }),
                Attempt::NotAppended(reason) => {
                    if !self.wait_before_retry(retry_deadline).await {
                        return Err(ProposeError::Unavailable { reason });
                    }
                }
            }
        }
    }

    /// Waits until the local state includes everything that any node acknowledged before this call.
    /// Returns the applied index.
    ///
    /// # Errors
    /// [`ReadError::Unavailable`] after [`super::Timers::unavailable_after`].
    pub async fn read_barrier(&self) -> Result<u64, ReadError> {
        let retry_deadline = Instant::now() + self.core().timers.unavailable_after;
        loop {
            let index = match self.leader() {
                None => Err("no leader is known".to_owned()),
                Some(peer) if peer.id == self.node_id() => {
                    self.local_read_index(retry_deadline).await
                }
                Some(peer) => self.remote_read_index(&peer, retry_deadline).await,
            };
            match index {
                Ok(index) => {
                    return self
                        .wait_applied(index, retry_deadline - Instant::now())
                        .await;
                }
                Err(reason) => {
                    if !self.wait_before_retry(retry_deadline).await {
                        return Err(ReadError::Unavailable { reason });
                    }
                }
            }
        }
    }

    /// Confirms with a quorum that this node is the leader in `term` at some time after the call,
    /// and waits until all earlier commits are applied. Unlike
    /// [`read_barrier`](Self::read_barrier), it never forwards to another leader.
    ///
    /// # Errors
    /// [`ReadError::Unavailable`] if this node is not the leader, or no quorum responds in time.
    pub async fn confirm_leadership(&self, term: u64) -> Result<(), ReadError> {
        let retry_deadline = Instant::now() + self.core().timers.unavailable_after;
        let unavailable = |reason| ReadError::Unavailable { reason };
        let index = self
            .local_read_index(retry_deadline)
            .await
            .map_err(unavailable)?;
        self.wait_applied(index, retry_deadline - Instant::now())
            .await?;
        let is_leader = {
            let leadership = self.core().leadership.borrow();
            leadership.is_self && leadership.term == term
        };
        match is_leader {
            true => Ok(()),
            false => Err(unavailable(format!(
                "this node is no longer the leader in term {term}"
            ))),
        }
    }

    fn leader(&self) -> Option<Peer> {
        self.core().leadership.borrow().leader.clone()
    }

    /// Waits for [`RETRY_PAUSE`], or until the leadership changes. Returns false after the
    /// deadline.
    async fn wait_before_retry(&self, retry_deadline: Instant) -> bool {
        let now = Instant::now();
        if now >= retry_deadline {
            return false;
        }
        let mut leadership = self.leadership();
        leadership.mark_unchanged();
        let _ = timeout_at(retry_deadline.min(now + RETRY_PAUSE), leadership.changed()).await;
        true
    }

    /// Checks that the leader responds. A follower does not notice at once that the leader hangs,
    /// and a proposal sent to that leader would have an unknown outcome. So a leader that missed
    /// two heartbeats must first answer a read.
    async fn check_leader_responds(&self, retry_deadline: Instant) -> Result<(), String> {
        let core = self.core();
        let leader = self.leader().ok_or("no leader is known")?;
        if leader.id == core.node_id
            || core.leader_contact.silence(leader.id) < 2 * core.timers.heartbeat
        {
            return Ok(());
        }
        self.remote_read_index(&leader, retry_deadline)
            .await
            .map(drop)
    }

    /// Resolves once `leader` has lost the leadership and [`super::Timers::unavailable_after`] has
    /// passed since then. The caller then stops waiting for its response.
    async fn wait_until_leader_replaced(&self, leader: u64) {
        let mut leadership = self.leadership();
        let leader_change =
            leadership.wait_for(|state| state.leader.as_ref().is_none_or(|peer| peer.id != leader));
        if leader_change.await.is_err() {
            return;
        }
        tokio::time::sleep(self.core().timers.unavailable_after).await;
    }

    async fn local_read_index(&self, retry_deadline: Instant) -> Result<u64, String> {
        // Use ReadIndex, which asks a quorum. A lease read is unsafe, because a paused leader does
        // not notice that its lease has expired.
        let confirmed = self.core().raft.get_read_linearizer(ReadPolicy::ReadIndex);
        match timeout_at(retry_deadline, confirmed).await {
            Ok(Ok(read)) => Ok(read.read_log_id().index()),
            Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(_)))) => {
                Err("this node is not the leader".to_owned())
            }
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err("no quorum answered the leader".to_owned()),
        }
    }

    async fn remote_read_index(
        &self,
        leader: &Peer,
        retry_deadline: Instant,
    ) -> Result<u64, String> {
        use raft_read_index_response::Outcome;
        let core = self.core();
        let mut client = core
            .pool
            .client(leader.id, &leader.address, Purpose::Forward)?;
        let request = core
            .call_metadata
            .request(leader.id, RaftReadIndexRequest {});
        let response = tokio::select! {
            response = timeout_at(retry_deadline, client.read_index(request)) => {
                response.map_err(|_| format!("node {} did not answer in time", leader.id))?
            }
            () = self.wait_until_leader_replaced(leader.id) => return Err("the leader changed".to_owned()),
        };
        match response
            .map_err(|status| describe(&status))?
            .into_inner()
            .outcome
        {
            Some(Outcome::Index(index)) => Ok(index),
            Some(Outcome::NoQuorum(no_quorum)) => Err(no_quorum.reason),
            Some(Outcome::NotLeader(_)) | None => {
                Err(format!("node {} is not the leader", leader.id))
            }
        }
    }
}

/// Returns the index that a read on another node must wait for.
pub(super) async fn answer_read_index(handle: &Handle) -> RaftReadIndexResponse {
    use raft_read_index_response::Outcome;
    let retry_deadline = Instant::now() + handle.core().timers.unavailable_after;
    let outcome = if handle.core().leadership.borrow().is_self {
        match handle.local_read_index(retry_deadline).await {
            Ok(index) => Outcome::Index(index),
            Err(reason) => Outcome::NoQuorum(RaftNoQuorum { reason }),
        }
    } else {
        Outcome::NotLeader(RaftNotLeader {})
    };
    RaftReadIndexResponse {
        outcome: Some(outcome),
    }
}
