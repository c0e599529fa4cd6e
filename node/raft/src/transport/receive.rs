//! Receives a snapshot from another node.

use std::time::Duration;

use fleet_proto::internal::RaftSnapshotPart;
use fleet_proto::internal::raft_snapshot_part::Part;
use openraft::Snapshot;
use tonic::{Status, Streaming};

use super::message::malformed;
use crate::applier::RaftSnapshot;
use crate::codec::vote_required;
use crate::snapshot::{Incoming, SnapshotDir, SnapshotError};
use crate::types::Vote;

/// The longest pause while receiving a snapshot. The sender's rate limit never causes one this
/// long.
const SNAPSHOT_IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// Receives a snapshot into a temporary file and verifies it.
pub(crate) async fn receive_snapshot(
    dir: &SnapshotDir,
    mut parts: Streaming<RaftSnapshotPart>,
) -> Result<(Vote, RaftSnapshot), Status> {
    let Some(Part::Start(start)) = next_part(&mut parts).await? else {
        return Err(Status::invalid_argument(
            "the snapshot has no start message",
        ));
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
            Some(Part::Start(_)) => {
                return Err(Status::invalid_argument(
                    "the snapshot has a second start message",
                ));
            }
            None => return Err(Status::aborted("the snapshot ended early")),
        }
    }
}

async fn next_part(parts: &mut Streaming<RaftSnapshotPart>) -> Result<Option<Part>, Status> {
    let message = tokio::time::timeout(SNAPSHOT_IDLE_TIMEOUT, parts.message())
        .await
        .map_err(|_| Status::deadline_exceeded("the sender of the snapshot timed out"))??;
    match message {
        None => Ok(None),
        Some(RaftSnapshotPart { part: Some(part) }) => Ok(Some(part)),
        Some(RaftSnapshotPart { part: None }) => Err(Status::invalid_argument(
            "the snapshot has an empty message",
        )),
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, SnapshotError> + Send + 'static,
) -> Result<T, Status> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| Status::internal(error.to_string()))?
        .map_err(unusable)
}

fn unusable(error: SnapshotError) -> Status {
    Status::data_loss(error.to_string())
}
