//! Reads and writes the volumes of workers as uncompressed tar archives, and copies them between
//! workers.

mod copy;

use std::{io, pin::pin};

use bytes::Bytes;
use fleet_model::{
    data::volume::Volume,
    ids::{NodeId, VolumeId},
};
use fleet_proto::internal::{
    ExportVolumeRequest, ImportVolumeRequest, ReadFilesRequest,
    node_volumes_client::NodeVolumesClient,
};
use futures::{FutureExt as _, Stream, StreamExt as _, TryStreamExt as _};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

pub(crate) use self::copy::{connect, is_from_destination};
use crate::Context;

const CHUNK_BYTES: usize = 256 << 10;

/// Whether the error of an export or a copy only means that the volume is empty.
pub(crate) fn means_empty(context: &Context, volume: VolumeId, status: &Status) -> bool {
    let state = context.local_state();
    let volume = state.volumes.get(&volume);
    status.code() == Code::NotFound && volume.is_some_and(Volume::is_empty_if_absent)
}

/// Returns the files of a volume as they were at one moment. The archive is complete only if the
/// stream ends without an error.
///
/// # Errors
/// `NOT_FOUND` if the node does not have the volume yet, `DATA_LOSS` if its directory is missing, and
/// `ABORTED` or `UNAVAILABLE` if another attempt may succeed.
pub(crate) async fn export(
    context: &Context,
    node: NodeId,
    volume: VolumeId,
) -> Result<impl Stream<Item = Result<Bytes, Status>> + Send + use<>, Status> {
    let mut worker = NodeVolumesClient::new(context.workers.channel(node).await?);
    let volume_id = volume.0;
    let chunks = worker.export(ExportVolumeRequest { volume_id }).await?;
    Ok(chunks.into_inner().map_ok(|chunk| chunk.data))
}

/// Returns a file or directory of a kept volume.
pub(crate) async fn read_files(
    context: &Context,
    node: NodeId,
    request: fleet_proto::v1::ReadKeptRequest,
) -> Result<impl Stream<Item = Result<Bytes, Status>> + Send + use<>, Status> {
    let mut worker = NodeVolumesClient::new(context.workers.channel(node).await?);
    let request = ReadFilesRequest {
        volume_id: request.id,
        path: request.path,
        without_data: request.without_data,
    };
    Ok(worker
        .read_files(request)
        .await?
        .into_inner()
        .map_ok(|chunk| chunk.data))
}

/// Creates a volume from `archive` atomically: after an error, no partial volume exists.
///
/// # Errors
/// `ALREADY_EXISTS` if the node has the volume, for example from an attempt whose reply was lost.
pub(crate) async fn import(
    context: &Context,
    node: NodeId,
    volume: VolumeId,
    archive: impl Stream<Item = io::Result<Bytes>>,
) -> Result<(), Status> {
    let mut worker = NodeVolumesClient::new(context.workers.channel(node).await?);
    let (sender, requests) = mpsc::channel(1);
    let state = context.local_state();
    let size_bytes = state.volumes.get(&volume).and_then(Volume::size_to_enforce);
    let request = |data, last| ImportVolumeRequest {
        volume_id: volume.0,
        data,
        last,
        size_bytes,
    };
    let send = async move {
        let mut archive = pin!(archive);
        while let Some(data) = archive.next().await {
            let mut data = data
                .map_err(|error| Status::data_loss(format!("cannot read the archive: {error}")))?;
            while !data.is_empty() {
                let chunk = data.split_to(data.len().min(CHUNK_BYTES));
                if sender.send(request(chunk, false)).await.is_err() {
                    // The call has ended, and its result has the reason.
                    return Ok(());
                }
            }
        }
        let _ = sender.send(request(Bytes::new(), true)).await;
        Ok(())
    };
    // Without `boxed`, the compiler cannot prove that the callers are `Send`.
    let call = worker.import(ReceiverStream::new(requests)).boxed();
    tokio::try_join!(send, call).map(drop)
}
