//! Detects quickly that the leader's process has died.
//!
//! After each message from the leader, a follower refuses to vote for a while (the leader's lease).
//! Normally it waits for the lease and then for its election timeout, because it cannot distinguish
//! a dead leader from a slow one. But when a process dies, the kernel closes its connections and
//! refuses new ones within a millisecond. So if the append stream ends and the leader's address
//! then refuses connections, the follower releases the lease and starts an election.
//!
//! Safety does not depend on this, and a false detection is cheap: the election starts with a
//! pre-vote, which all nodes that still reach the leader refuse. If a machine loses power or its
//! network, it refuses no connections, and the normal timeouts apply.

use std::io::ErrorKind;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::raft::TransferLeaderRequest;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use super::handle::Handle;
use super::leadership::Leadership;

/// The pauses between probes of the leader's port, in milliseconds. The sockets of a process close
/// one by one, and the listener is not always first. A leader that still listens after these pauses
/// has only closed a stream.
const PROBE_PAUSES: [u64; 8] = [0, 5, 10, 20, 40, 80, 160, 320];

/// The time for another machine's kernel to accept or refuse a connection.
const PROBE_TIMEOUT: Duration = Duration::from_millis(200);

/// Lives as long as an append stream, and probes the leader when the stream ends.
pub(super) struct LeaderWatch {
    handle: Handle,
    leader: u64,
    requests: u64,
    ended_cleanly: bool,
}

impl LeaderWatch {
    pub(super) fn new(handle: Handle, leader: u64) -> Self {
        Self {
            handle,
            leader,
            requests: 0,
            ended_cleanly: false,
        }
    }

    /// A request has arrived on the stream.
    pub(super) fn on_request(&mut self) {
        self.requests += 1;
        let last_append = &self.handle.core().leader_contact.last_append;
        last_append.send_replace(Some((self.leader, Instant::now())));
    }

    /// The leader has ended the stream without an error.
    pub(super) fn on_clean_end(&mut self) {
        self.ended_cleanly = true;
    }
}

impl Drop for LeaderWatch {
    fn drop(&mut self) {
        // No probe after a heartbeat: each one is a stream of one request, so its end is normal.
        let heartbeat = self.ended_cleanly && self.requests == 1;
        if heartbeat || self.handle.is_closing() {
            return;
        }
        self.handle
            .core()
            .leader_contact
            .last_append
            .send_replace(None);
        // Without a runtime, this process is exiting.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(on_stream_end(self.handle.clone(), self.leader));
        }
    }
}

async fn on_stream_end(handle: Handle, leader: u64) {
    let contact = &handle.core().leader_contact;
    contact.ended_streams.fetch_add(1, Ordering::SeqCst);
    // All streams of a leader end together, so only one task probes. It probes again if another
    // stream has ended meanwhile.
    let Ok(_probing) = contact.probing.try_lock() else {
        return;
    };
    loop {
        let before = contact.ended_streams.load(Ordering::SeqCst);
        probe(&handle, leader).await;
        if contact.ended_streams.load(Ordering::SeqCst) == before {
            return;
        }
    }
}

/// Probes the leader's port for a short time, and starts an election if its process has died.
async fn probe(handle: &Handle, leader: u64) {
    let core = handle.core();
    for pause in PROBE_PAUSES {
        sleep(Duration::from_millis(pause)).await;
        let known = core.leadership.borrow().leader.clone();
        let Some(peer) = known.filter(|peer| peer.id == leader && leader != core.node_id) else {
            return;
        };
        // A node that has just joined may not know the leader's address yet.
        if !peer.address.is_empty() && refuses_connections(&peer.address).await {
            tracing::info!(leader, address = %peer.address, "the leader's process has ended");
            let mut leadership = core.leadership.clone();
            let has_new_leader =
                |state: &Leadership| state.leader.as_ref().is_some_and(|peer| peer.id != leader);
            tokio::select! {
                _ = leadership.wait_for(has_new_leader) => {}
                () = start_elections(handle, leader) => {}
                // After this, the normal election timeouts apply.
                () = sleep(core.timers.election_max) => {}
            }
            return;
        }
    }
}

/// Releases the dead leader's lease and starts elections. The voters take turns in the order of
/// their ids. They keep trying, because an election succeeds only once the other nodes have
/// detected the failure too.
async fn start_elections(handle: &Handle, dead_leader: u64) {
    let core = handle.core();
    let vote = core.raft.metrics().borrow_watched().vote;
    if !vote.committed || vote.leader_id.node_id != dead_leader {
        return;
    }
    // openraft releases the lease when it receives a leadership transfer, so simulate a transfer
    // from the dead leader to itself. A node that cannot be a candidate releases it too, so that it
    // can vote.
    let request = TransferLeaderRequest::new(vote, dead_leader, None);
    if core.raft.handle_transfer_leader(request).await.is_err() {
        return;
    }
    let voters = handle.members().voters;
    let mut candidates = voters.keys().filter(|id| **id != dead_leader);
    let Some(rank) = candidates.position(|id| *id == core.node_id) else {
        return;
    };
    let heartbeats =
        |count: usize| core.timers.heartbeat * u32::try_from(count).unwrap_or(u32::MAX);
    sleep(heartbeats(rank)).await;
    // `elect(true)` starts with a pre-vote.
    while handle.may_lead() && core.raft.trigger().elect(true).await.is_ok() {
        sleep(heartbeats(voters.len())).await;
    }
}

/// Whether the machine refuses connections to the address. A timeout does not show that the process
/// has died.
async fn refuses_connections(address: &str) -> bool {
    let connected = timeout(PROBE_TIMEOUT, TcpStream::connect(address)).await;
    matches!(connected, Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[tokio::test]
    async fn only_a_closed_port_refuses_connections() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        assert!(!refuses_connections(&address).await);
        drop(listener);
        assert!(refuses_connections(&address).await);
    }
}
