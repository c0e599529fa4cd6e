//! Uploads an object to a control node through the public API.
//!
//! The upload is idempotent, because an object is named by its digest. If the node has a part of
//! the object, only the rest is sent.

use std::{io::SeekFrom, path::Path, time::Duration};

use fleet_proto::v1::{
    HasBlobRequest, UploadBlobHeader, UploadBlobRequest, blobs_client::BlobsClient,
    upload_blob_request::Part,
};
use fleet_trust::ExpectedPeer;
use futures::{Stream, StreamExt as _, stream};
use tokio::{
    fs::File,
    io::{AsyncReadExt as _, AsyncSeekExt as _},
};
use tonic::{
    Status,
    transport::{Channel, Endpoint},
};

use super::store::Object;
use fleet_local::trust::Trust;

/// The timeouts for connecting, and for the `Has` call, which asks how much of the object the node
/// already has.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum size of one chunk that the server accepts.
const CHUNK: u64 = 256 << 10;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{address} is unreachable")]
    Connect {
        address: String,
        source: tonic::transport::Error,
    },
    #[error("{address} refused: {}", status.message())]
    Refused { address: String, status: Status },
    #[error("{address} does not answer")]
    Timeout { address: String },
    #[error("cannot read the file to upload")]
    Read { source: std::io::Error },
}

impl Error {
    /// Whether the node's disk is full or the object is too large, so that a retry would fail too.
    #[must_use]
    pub fn is_out_of_space(&self) -> bool {
        matches!(self, Self::Refused { status, .. } if status.code() == tonic::Code::ResourceExhausted)
    }
}

/// Ensures that the control node at `address` (`host:port`) has `object`, whose content is in
/// `file`.
///
/// A retry is always safe. A hung connection is detected within seconds.
pub async fn send(object: &Object, file: &Path, address: &str, trust: &Trust) -> Result<(), Error> {
    let refused = |status| Error::Refused {
        address: address.to_owned(),
        status,
    };
    let channel = connect(address, trust).await?;
    let mut client = BlobsClient::new(channel);
    let request = HasBlobRequest {
        sha256: object.digest.to_string(),
    };
    let timed_out = |_| Error::Timeout {
        address: address.to_owned(),
    };
    let stored = tokio::time::timeout(RESPONSE_TIMEOUT, client.has(request)).await;
    let stored = stored.map_err(timed_out)?.map_err(refused)?.into_inner();
    let offset = match stored.present {
        // Upload anyway, without content. This restarts the period in which garbage collection
        // keeps the object although nothing refers to it.
        true => object.size,
        false => stored.received.min(object.size),
    };
    let messages = messages(object, offset, file).await;
    let messages = messages.map_err(|source| Error::Read { source })?;
    client.upload(messages).await.map_err(refused)?;
    Ok(())
}

async fn connect(address: &str, trust: &Trust) -> Result<Channel, Error> {
    let failed = |source| Error::Connect {
        address: address.to_owned(),
        source,
    };
    let endpoint = Endpoint::from_shared(format!("https://{address}")).map_err(failed)?;
    let endpoint = endpoint
        .connect_timeout(CONNECT_TIMEOUT)
        .http2_keep_alive_interval(Duration::from_secs(2))
        .keep_alive_timeout(Duration::from_secs(4));
    let channel = trust.connect(&endpoint, ExpectedPeer::Control).await;
    channel.map_err(failed)
}

/// Returns the header and the content of the file from `offset`. A read error ends the stream
/// early, and the server then refuses the upload because of its size.
async fn messages(
    object: &Object,
    offset: u64,
    file: &Path,
) -> std::io::Result<impl Stream<Item = UploadBlobRequest> + Send + use<>> {
    let mut file = File::open(file).await?;
    file.seek(SeekFrom::Start(offset)).await?;
    let header = UploadBlobHeader {
        sha256: object.digest.to_string(),
        size: object.size,
        offset,
    };
    let chunks = stream::unfold(file, |mut file| async move {
        let mut chunk = Vec::new();
        let read = (&mut file).take(CHUNK).read_to_end(&mut chunk).await.ok()?;
        (read > 0).then(|| (Part::Chunk(chunk.into()), file))
    });
    let parts = stream::once(async move { Part::Header(header) }).chain(chunks);
    Ok(parts.map(|part| UploadBlobRequest { part: Some(part) }))
}
