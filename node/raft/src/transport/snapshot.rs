//! Sends a snapshot file unchanged, in chunks, followed by its hash.

use std::future::Future;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fleet_proto::internal::raft_snapshot_part::Part;
use fleet_proto::internal::{RaftSnapshotEnd, RaftSnapshotPart, RaftSnapshotStart};
use futures::{Stream, StreamExt as _, stream};
use openraft::OptionalSend;
use openraft::errors::{ReplicationClosed, StreamingError};
use openraft::network::{NetSnapshot, RPCOption};
use openraft::raft::SnapshotResponse;
use sha2::{Digest, Sha256};
use tokio::time::Instant;

use super::Purpose;
use super::client::{Network, describe};
use crate::applier::RaftSnapshot;
use crate::codec::{vote_required, vote_to_proto};
use crate::snapshot::SnapshotFile;
use crate::types::{TypeConfig, Vote};

/// Bytes per message: large enough for low overhead, small enough for the rate limit.
const CHUNK: usize = 256 * 1024;
/// The rate limit of one transfer, so that it does not starve the append streams on the same link.
const MAX_BYTES_PER_SECOND: u64 = 128 << 20;
/// The lowest expected rate of sending and storing a snapshot. The deadline of a transfer is
/// computed from it.
const SLOWEST_BYTES_PER_SECOND: u64 = 1 << 20;

impl NetSnapshot<TypeConfig> for Network {
    type SnapshotData = SnapshotFile;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: RaftSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let file = snapshot.snapshot;
        let deadline =
            option.hard_ttl() + Duration::from_secs(file.length / SLOWEST_BYTES_PER_SECOND);
        let parts = parts(&vote, file);
        let mut client = self.client(Purpose::Snapshot)?;
        let request = self.request(parts);
        let response = tokio::select! {
            closed = cancel => return Err(closed.into()),
            response = tokio::time::timeout(deadline, client.snapshot(request)) => response,
        };
        let failed = |what: String| StreamingError::from(self.unreachable(what));
        let response = match response {
            Ok(Ok(response)) => response.into_inner(),
            Ok(Err(status)) => return Err(failed(describe(&status))),
            Err(_) => {
                return Err(failed(format!(
                    "snapshot not installed within {deadline:?}"
                )));
            }
        };
        let vote = vote_required(response.vote.as_ref(), "RaftSnapshotResponse")
            .map_err(|error| failed(error.to_string()))?;
        Ok(SnapshotResponse::new(vote))
    }
}

/// Returns the rate-limited messages of one transfer. A read error ends the stream without an end
/// message, which the receiver detects.
pub(super) fn parts(
    vote: &Vote,
    file: SnapshotFile,
) -> impl Stream<Item = RaftSnapshotPart> + Send + use<> {
    let start = RaftSnapshotStart {
        vote: Some(vote_to_proto(vote)),
        length: file.length,
    };
    let transfer = Transfer {
        file,
        offset: 0,
        hash: Sha256::new(),
        started: Instant::now(),
    };
    let rest = stream::unfold(Some(transfer), |transfer| async move {
        let mut transfer = transfer?;
        if transfer.offset == transfer.file.length {
            let sha256 = Bytes::copy_from_slice(&transfer.hash.finalize());
            return Some((Part::End(RaftSnapshotEnd { sha256 }), None));
        }
        match transfer.chunk().await {
            Ok(chunk) => Some((Part::Data(chunk), Some(transfer))),
            Err(error) => {
                tracing::warn!(%error, "cannot read the snapshot that is being sent");
                None
            }
        }
    });
    let parts = stream::iter([Part::Start(start)]).chain(rest);
    parts.map(|part| RaftSnapshotPart { part: Some(part) })
}

struct Transfer {
    file: SnapshotFile,
    offset: u64,
    hash: Sha256,
    started: Instant,
}

impl Transfer {
    async fn chunk(&mut self) -> std::io::Result<Bytes> {
        let send_after = Duration::from_secs_f64(self.offset as f64 / MAX_BYTES_PER_SECOND as f64);
        tokio::time::sleep_until(self.started + send_after).await;
        let length = CHUNK.min((self.file.length - self.offset) as usize);
        let (file, offset) = (Arc::clone(&self.file.file), self.offset);
        let read = move || {
            let mut chunk = vec![0; length];
            file.read_exact_at(&mut chunk, offset)
                .map(|()| Bytes::from(chunk))
        };
        let chunk = tokio::task::spawn_blocking(read)
            .await
            .map_err(std::io::Error::other)??;
        self.hash.update(&chunk);
        self.offset += length as u64;
        Ok(chunk)
    }
}
