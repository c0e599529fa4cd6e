//! Compares the hash of this replica's state with those of the voters. If a majority agrees on
//! another hash, fetches their state, which the next start loads.
//!
//! Every replica checks itself, so a leader is not trusted more than a follower. A diverged replica
//! keeps its log and its vote, and still counts for the quorum.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fleet_proto::internal::{RaftFetchSnapshotRequest, RaftStateHashRequest};
use futures::future::join_all;
use tokio::time::{sleep, timeout};
use tonic::Status;

use super::checkpoints::{self, Checkpoint};
use super::snapshot::SnapshotFile;
use super::transport::{Purpose, receive_snapshot};
use super::{Fault, Handle};

/// The pause between comparisons starts short, because a state is most likely to diverge when it is
/// loaded from disk, and doubles.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(30);
/// The time for another node to hash its state.
const HASH_TIMEOUT: Duration = Duration::from_secs(10);
/// The time for another node to write a snapshot, and for this one to apply the log up to it.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(60);

/// An error that is only logged.
type LoggedError = Box<dyn std::error::Error + Send + Sync>;

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    /// A majority of the voters has this replica's hash.
    Confirmed,
    /// These voters are a majority and share another hash.
    Outvoted(Vec<u64>),
    /// No hash has a majority, and this voter has another hash than this replica.
    Disputed(u64),
    /// Too few voters returned a hash.
    Unknown,
}

/// Compares the state periodically. Returns when the state has diverged and its replacement is on
/// disk.
pub(super) async fn run(handle: &Handle) {
    let mut pause = FIRST_PAUSE;
    let mut confirmed_index = 0;
    loop {
        sleep(pause).await;
        pause = LONGEST_PAUSE.min(pause * 2);
        // Compare the latest state first, which works in an idle cluster. If too few voters have
        // that state, compare the latest of the states that every replica keeps at fixed intervals
        // of the log.
        let index_filters: [fn(u64) -> bool; 2] = [|_| true, checkpoints::is_checkpoint_index];
        for accept in index_filters {
            let checkpoints = &handle.core().checkpoints;
            let Some(checkpoint) =
                checkpoints.find(|index| index > confirmed_index && accept(index))
            else {
                break;
            };
            let index = checkpoint.index;
            match compare(handle, checkpoint).await {
                Verdict::Unknown => continue,
                Verdict::Confirmed => {
                    confirmed_index = index;
                    handle.set_fault(None);
                }
                Verdict::Disputed(node) => {
                    handle.set_fault(Some(Fault::DivergedWithoutMajority { index, node }))
                }
                Verdict::Outvoted(majority) => {
                    return replace_state(handle, index, &majority).await;
                }
            }
            break;
        }
    }
}

async fn compare(handle: &Handle, checkpoint: Arc<Checkpoint>) -> Verdict {
    let voters = handle.members().voters;
    let (own_id, index) = (handle.node_id(), checkpoint.index);
    if voters.keys().eq([&own_id]) {
        return Verdict::Confirmed;
    }
    let others = voters.iter().filter(|(id, _)| **id != own_id);
    let requests = others.map(|(id, address)| async move {
        Some((*id, request_hash(handle, *id, address, index).await?))
    });
    let mut hashes: BTreeMap<_, _> = join_all(requests).await.into_iter().flatten().collect();
    if hashes.is_empty() {
        return Verdict::Unknown;
    }
    let Some(own) = checkpoint.hash().await else {
        return Verdict::Unknown;
    };
    if voters.contains_key(&own_id) {
        hashes.insert(own_id, own.clone());
    }
    verdict(&own, &hashes, voters.len())
}

fn verdict<H: Eq>(own: &H, hashes: &BTreeMap<u64, H>, voters: usize) -> Verdict {
    for hash in hashes.values() {
        let equal: Vec<u64> = hashes
            .keys()
            .copied()
            .filter(|id| hashes[id] == *hash)
            .collect();
        if equal.len() > voters / 2 {
            return if hash == own {
                Verdict::Confirmed
            } else {
                Verdict::Outvoted(equal)
            };
        }
    }
    let other = hashes.iter().find(|(_, hash)| *hash != own);
    other.map_or(Verdict::Unknown, |(id, _)| Verdict::Disputed(*id))
}

async fn request_hash(handle: &Handle, node: u64, address: &str, index: u64) -> Option<Bytes> {
    let core = handle.core();
    let mut client = core.pool.client(node, address, Purpose::Control).ok()?;
    let request = RaftStateHashRequest {
        index,
        state_format: core.state_format,
    };
    let call = client.state_hash(core.call_metadata.request(node, request));
    timeout(HASH_TIMEOUT, call)
        .await
        .ok()?
        .ok()?
        .into_inner()
        .sha256
}

/// Gives up leadership and fetches a snapshot from the nodes of `majority` in turn.
async fn replace_state(handle: &Handle, index: u64, majority: &[u64]) {
    handle.set_fault(Some(Fault::Diverged { index }));
    let mut pause = FIRST_PAUSE;
    for &node in majority.iter().cycle() {
        let is_leader = handle.leadership().borrow().is_self;
        if is_leader && let Err(error) = handle.transfer_leader(node).await {
            tracing::warn!(node, %error, "cannot transfer leadership");
        }
        if let Err(error) = save_diverged_state(handle, index).await {
            tracing::warn!(%error, "cannot keep a copy of the diverged state");
        }
        match fetch_snapshot_from(handle, node).await {
            Ok(()) => return handle.set_fault(Some(Fault::SnapshotAwaitsRestart { index, node })),
            Err(error) => tracing::warn!(node, %error, "cannot fetch a snapshot"),
        }
        sleep(pause).await;
        pause = LONGEST_PAUSE.min(pause * 2);
    }
}

/// Saves a copy of this replica's state before it is replaced, because it may be the correct one: a
/// majority can also form when one node installs a wrong snapshot from another.
async fn save_diverged_state(handle: &Handle, index: u64) -> Result<(), LoggedError> {
    let own = timeout(SNAPSHOT_TIMEOUT, snapshot_including(handle, index)).await??;
    let path = own.path.with_file_name("diverged");
    tokio::fs::copy(&own.path, &path).await?;
    tracing::warn!(path = %path.display(), "kept a snapshot of the diverged state");
    Ok(())
}

/// Downloads a snapshot from `node` and makes it the current one, which the next start loads.
async fn fetch_snapshot_from(handle: &Handle, node: u64) -> Result<(), LoggedError> {
    let core = handle.core();
    let address = handle
        .members()
        .voters
        .remove(&node)
        .ok_or("it is no longer a voter")?;
    let mut client = core.pool.client(node, &address, Purpose::Snapshot)?;
    let index = *core.applied.borrow();
    let call = client.fetch_snapshot(
        core.call_metadata
            .request(node, RaftFetchSnapshotRequest { index }),
    );
    let parts = timeout(SNAPSHOT_TIMEOUT, call).await??.into_inner();
    let (_, received) = receive_snapshot(&core.snapshots, parts).await?;
    let end = received.meta.last_log_id.map_or(0, |id| id.index);
    // Apply the log up to the end of the snapshot first, so that the two cannot conflict when the
    // next start loads both.
    if let Err(error) = handle.wait_applied(end, SNAPSHOT_TIMEOUT).await {
        std::fs::remove_file(&received.snapshot.path)?;
        return Err(error.into());
    }
    let snapshots = core.snapshots.clone();
    tokio::task::spawn_blocking(move || snapshots.make_current(&received.meta, &received.snapshot))
        .await??;
    if handle.snapshot_index() != Some(end) {
        return Err("this node has written a newer snapshot meanwhile".into());
    }
    Ok(())
}

/// Returns the hash of the state at the requested index. `None` if the caller has another state
/// format, or if this replica does not have that state.
pub(super) async fn answer_hash(handle: &Handle, request: RaftStateHashRequest) -> Option<Bytes> {
    let core = handle.core();
    if request.state_format != core.state_format {
        return None;
    }
    handle
        .wait_applied(request.index, core.timers.election_min)
        .await
        .ok()?;
    core.checkpoints
        .find(|index| index == request.index)?
        .hash()
        .await
}

/// Returns a snapshot that includes the entry at `index`, for a diverged replica to fetch.
pub(super) async fn answer_fetch(handle: &Handle, index: u64) -> Result<SnapshotFile, Status> {
    if handle.has_diverged() {
        return Err(Status::failed_precondition(
            "this node's state has diverged",
        ));
    }
    snapshot_including(handle, index).await
}

/// A snapshot that includes the entry at `index`; writes one if necessary.
async fn snapshot_including(handle: &Handle, index: u64) -> Result<SnapshotFile, Status> {
    let core = handle.core();
    let applied = handle.wait_applied(index, SNAPSHOT_TIMEOUT).await;
    applied.map_err(|error| Status::unavailable(error.to_string()))?;
    // openraft ignores the trigger while it writes an older snapshot. The caller's deadline ends
    // the loop.
    while handle.snapshot_index() < Some(index) {
        handle.trigger_snapshot().await;
        sleep(core.timers.election_min).await;
    }
    let current = core.snapshots.current().map(|(_, file)| file);
    current.ok_or_else(|| Status::unavailable("this node has no snapshot"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_of_all_voters_decides() {
        for (hashes, voters, expected) in [
            ("aab", 3, Verdict::Confirmed),
            ("aa", 3, Verdict::Confirmed),
            ("abb", 3, Verdict::Outvoted(vec![2, 3])),
            ("b", 1, Verdict::Outvoted(vec![1])),
            ("abb", 5, Verdict::Disputed(2)),
            ("aabb", 4, Verdict::Disputed(3)),
            ("abc", 3, Verdict::Disputed(2)),
            ("aa", 5, Verdict::Unknown),
        ] {
            let by_node = (1..).zip(hashes.chars()).collect();
            assert_eq!(
                verdict(&'a', &by_node, voters),
                expected,
                "{hashes} of {voters}"
            );
        }
    }
}
