//! Resumable uploads of artefacts.
//!
//! An artefact is named by its digest, so an upload is idempotent. A node that has the first part
//! receives only the rest, both after a broken connection and after a restart of `fleet`.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use fleet_proto::v1::blobs_client::BlobsClient;
use fleet_proto::v1::{HasBlobRequest, UploadBlobHeader, UploadBlobRequest, upload_blob_request};
use futures::stream::{self, BoxStream, StreamExt as _};
use tokio::io::AsyncSeekExt as _;
use tokio::time::Instant;

use super::attempt::{AttemptError, FailedAttempts, with_deadline};
use super::{CALL_TIMEOUT, CallKind, Connection, Method as _};
use crate::failure::{Failure, Result};
use crate::local_file;

/// An upload fails after this many rounds over all addresses without progress.
const MAX_ROUNDS: usize = 3;

/// The digest and size of a local file.
#[derive(Debug, Clone)]
pub(crate) struct Artefact {
    /// 64 lowercase hex digits.
    pub(crate) sha256: String,
    pub(crate) size: u64,
}

impl Connection {
    /// Uploads `file` unless the cluster has it, and returns whether it was new. `sent_bytes`
    /// counts the bytes that were sent or that the node already had.
    pub(crate) async fn upload(
        &self,
        artefact: &Artefact,
        file: &Path,
        sent_bytes: Arc<AtomicU64>,
    ) -> Result<bool> {
        let request = HasBlobRequest {
            sha256: artefact.sha256.clone(),
        };
        if self.read(BlobsClient::has, request).await?.present {
            return Ok(false);
        }
        let mut failed = FailedAttempts::default();
        let mut attempts_without_progress = 0;
        // The offset at which the previous attempt on the current node started.
        let mut previous_offset: Option<u64> = None;
        while attempts_without_progress < MAX_ROUNDS * self.addresses.len() {
            let mut offset = None;
            let error = match self
                .upload_once(artefact, file, &sent_bytes, &mut offset)
                .await
            {
                Ok(is_new) => return Ok(is_new),
                Err(error) => error,
            };
            let interrupted_at = offset.filter(|_| matches!(error, AttemptError::NoResponse(_)));
            failed.record(error)?;
            attempts_without_progress += 1;
            match interrupted_at {
                // Retry on the same node, which may have more of the file than any other node.
                Some(offset)
                    if previous_offset.is_none_or(|previous_offset| offset > previous_offset) =>
                {
                    if previous_offset.is_some() {
                        attempts_without_progress = 0;
                    }
                    previous_offset = Some(offset);
                    self.drop_channel().await;
                }
                _ => {
                    previous_offset = None;
                    self.next_address().await;
                }
            }
        }
        // A failed upload has no effect, so its outcome is never unknown.
        failed.maybe_delivered = false;
        Err(failed.into_failure(CallKind::Write, &self.addresses))
    }

    /// Sends the part that the current node lacks. Sets `offset` when the transfer starts.
    async fn upload_once(
        &self,
        artefact: &Artefact,
        file: &Path,
        sent_bytes: &Arc<AtomicU64>,
        offset: &mut Option<u64>,
    ) -> Result<bool, AttemptError> {
        let deadline = Instant::now() + CALL_TIMEOUT;
        let channel = self.channel(deadline).await?;
        // Nodes do not share partial uploads, so query the node that will receive the rest.
        let request = self.request(HasBlobRequest {
            sha256: artefact.sha256.clone(),
        });
        let stored =
            with_deadline(deadline, BlobsClient::has.invoke(channel.clone(), request)).await?;
        if stored.present {
            return Ok(false);
        }
        let start = *offset.insert(stored.received.min(artefact.size));
        let unreadable = |error| AttemptError::Final(Box::new(Failure::unreadable(file, &error)));
        let reader = open(file, start).await.map_err(unreadable)?;
        sent_bytes.store(start, Ordering::Relaxed);
        let request = self.request(messages(artefact, start, reader, sent_bytes.clone()));
        let response = BlobsClient::upload.invoke(channel, request).await?;
        Ok(!response.already_there)
    }
}

async fn open(file: &Path, offset: u64) -> std::io::Result<std::fs::File> {
    let mut reader = tokio::fs::File::open(file).await?;
    reader.seek(std::io::SeekFrom::Start(offset)).await?;
    Ok(reader.into_std().await)
}

/// Streams the header and then the file in chunks. A read error ends the stream early, and the
/// server rejects the upload because the size does not match.
fn messages(
    artefact: &Artefact,
    offset: u64,
    file: std::fs::File,
    sent_bytes: Arc<AtomicU64>,
) -> BoxStream<'static, UploadBlobRequest> {
    let header = UploadBlobHeader {
        sha256: artefact.sha256.clone(),
        size: artefact.size,
        offset,
    };
    let header = UploadBlobRequest {
        part: Some(upload_blob_request::Part::Header(header)),
    };
    let chunks = local_file::chunks(file).map(move |chunk| {
        sent_bytes.fetch_add(chunk.len() as u64, Ordering::Relaxed);
        let part = upload_blob_request::Part::Chunk(chunk.into());
        UploadBlobRequest { part: Some(part) }
    });
    stream::iter([header]).chain(chunks).boxed()
}
