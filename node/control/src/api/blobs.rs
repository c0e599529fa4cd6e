//! `fleet.v1.Blobs`: uploads of blobs.

use std::time::Duration;

use fleet_blobs::{
    receive::{Incoming, blocking},
    store,
};
use fleet_model::ids::Digest;
use fleet_proto::v1::{self, blobs_server::Blobs, upload_blob_request::Part};
use tonic::{Request, Response, Status, Streaming};

use super::{Api, Reply, message, reply};
use crate::errors::{invalid, with_reason};

/// How often an upload checks whether a concurrent upload of the same blob has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[tonic::async_trait]
impl Blobs for Api {
    async fn upload(
        &self,
        call: Request<Streaming<v1::UploadBlobRequest>>,
    ) -> Reply<v1::UploadBlobResponse> {
        let to_status = |error| store_status(self, &error);
        let mut parts = call.into_inner();
        let header = match parts.message().await?.and_then(|part| part.part) {
            Some(Part::Header(header)) => header,
            _ => {
                return Err(Status::invalid_argument(
                    "an upload must begin with its header",
                ));
            }
        };
        let digest = parse(&header.sha256)?;
        // `touch_if_present` restarts the grace period of garbage collection, so the blob is not
        // deleted before its build exists.
        loop {
            if self.blobs().touch_if_present(&digest).map_err(to_status)? {
                let size = self.blobs().size(&digest).map_err(to_status)?;
                return Ok(response(&digest, size.unwrap_or(header.size), true));
            }
            if !self.blobs().is_uploading(&digest) {
                break;
            }
            // Another client is uploading the same content. Wait until it finishes or disconnects.
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let check_size = |is_layer| match self.blobs().size_limit(is_layer) {
            largest if header.size > largest => Err(to_status(store::Error::TooLarge { largest })),
            _ => Ok(()),
        };
        // Image layers have a higher size limit than other blobs. Until the first chunk shows
        // whether this is a layer, the higher limit applies.
        check_size(true)?;
        let remaining = header.size.saturating_sub(header.offset);
        self.blobs().ensure_space(remaining).map_err(to_status)?;
        let mut incoming = Incoming::resume(self.blobs(), digest.clone(), header.offset)
            .await
            .map_err(to_status)?;
        while let Some(part) = parts.message().await? {
            match part.part {
                Some(Part::Chunk(chunk)) => incoming.write(chunk).await.map_err(to_status)?,
                _ => {
                    return Err(Status::invalid_argument(
                        "only chunks may follow the header",
                    ));
                }
            }
            check_size(incoming.is_layer())?;
        }
        check_size(incoming.is_layer())?;
        let size = incoming.written();
        if size < header.size {
            let hint = "send the rest; the received part is kept for a day";
            let text = format!("the upload ended after {size} of {} bytes", header.size);
            return Err(invalid(text, hint));
        }
        incoming
            .finish(Some(digest.clone()))
            .await
            .map_err(to_status)?;
        Ok(response(&digest, size, false))
    }

    async fn has(&self, call: Request<v1::HasBlobRequest>) -> Reply<v1::HasBlobResponse> {
        let digest = parse(&message(call).sha256)?;
        let to_status = |error| store_status(self, &error);
        // Restart the grace period of garbage collection. The client will skip the upload, so the
        // blob must stay until its build is created.
        self.blobs().touch_if_present(&digest).map_err(to_status)?;
        let size = self.blobs().size(&digest).map_err(to_status)?;
        let received = match size {
            Some(_) => 0,
            None => {
                let store = self.blobs().clone();
                blocking(move || store.partial_upload_size(&digest))
                    .await
                    .map_err(to_status)?
            }
        };
        reply(v1::HasBlobResponse {
            present: size.is_some(),
            size: size.unwrap_or_default(),
            received,
        })
    }
}

fn response(digest: &Digest, size: u64, already_there: bool) -> Response<v1::UploadBlobResponse> {
    Response::new(v1::UploadBlobResponse {
        sha256: digest.to_string(),
        size,
        already_there,
    })
}

pub(super) fn parse(sha256: &str) -> Result<Digest, Status> {
    let hint = "64 lowercase hexadecimal digits";
    Digest::parse(sha256)
        .ok_or_else(|| invalid(format!("{sha256:?} is not a SHA-256 digest"), hint))
}

fn store_status(api: &Api, error: &store::Error) -> Status {
    let node = &api.config().identity.name;
    let disk_hint = format!("see what uses the space: fleet node disk (on node {node})");
    let (code, reason, hint) = match error {
        store::Error::TooLarge { .. } => (
            tonic::Code::ResourceExhausted,
            "TOO_LARGE",
            "leave out what the app does not need: .dockerignore and .gitignore are respected",
        ),
        store::Error::Mismatch { .. } => (
            tonic::Code::InvalidArgument,
            "DIGEST_MISMATCH",
            "the content does not match its digest; upload it again",
        ),
        store::Error::ResumeOffsetTooLarge { .. } => (
            tonic::Code::Unavailable,
            "WRONG_OFFSET",
            "call Has for the received size, and resume at that offset",
        ),
        store::Error::TakenOver => (
            tonic::Code::Unavailable,
            "TAKEN_OVER",
            "another client is uploading the same artefact",
        ),
        _ if error.is_disk_full() => (
            tonic::Code::ResourceExhausted,
            "DISK_FULL",
            disk_hint.as_str(),
        ),
        _ => (
            tonic::Code::Internal,
            "STORE_FAILED",
            "see the log of the node",
        ),
    };
    with_reason(code, reason, error.to_string(), hint)
}
