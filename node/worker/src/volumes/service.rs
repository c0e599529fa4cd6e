//! Serves the export, import and copy of volumes to control nodes.

use std::{
    io::{self, Read},
    sync::Arc,
};

use bytes::{Buf as _, Bytes};
use fleet_exec::tools;
use fleet_model::ids::VolumeId;
use fleet_proto::internal::{
    ClosedMirror, CopyRequest, ExportVolumeRequest, ImportVolumeRequest, ImportVolumeResponse,
    MirrorRound, ReadFilesRequest, VolumeChunk, node_volumes_server::NodeVolumes,
};
use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use tokio::runtime::Handle;
use tonic::{Request, Response, Status, Streaming};

use super::{copy, mirror, status::status};
use crate::{error::blocking, nfs::server::Exported, runtime::Runtime};

const CHUNK_BYTES: u64 = 256 << 10;

type Chunks = BoxStream<'static, Result<VolumeChunk, Status>>;

pub(crate) struct Service {
    pub(super) runtime: Arc<Runtime>,
    pub(super) exported: Exported,
}

#[tonic::async_trait]
impl NodeVolumes for Service {
    type ExportStream = Chunks;
    type ReadFilesStream = Chunks;
    type SendCopyStream = copy::Responses;
    type ReceiveCopyStream = copy::Responses;

    async fn export(
        &self,
        request: Request<ExportVolumeRequest>,
    ) -> Result<Response<Chunks>, Status> {
        let id = VolumeId(request.into_inner().volume_id);
        let archive = self.runtime.export_volume(id).await.map_err(status)?;
        Ok(Response::new(chunks(archive)))
    }

    async fn read_files(
        &self,
        request: Request<ReadFilesRequest>,
    ) -> Result<Response<Chunks>, Status> {
        let ReadFilesRequest {
            volume_id,
            path,
            without_data,
        } = request.into_inner();
        let store = self.runtime.volumes();
        let (file, path) = blocking(move || {
            let root = store.open(VolumeId(volume_id)).map_err(status)?;
            let file = tools::open_in(&root, path.as_ref());
            Ok::<_, Status>((file.map_err(|it| Status::not_found(it.to_string()))?, path))
        })
        .await?;
        let (records, output) = io::pipe()?;
        let pack =
            move || tools::pack_open(file, path.as_ref(), !without_data, output, &mut |_| {});
        let end = stream::once(tokio::task::spawn_blocking(pack)).filter_map(async |packed| {
            let error = packed.map_err(io::Error::other).flatten().err()?;
            Some(Err(Status::internal(error.to_string())))
        });
        Ok(Response::new(chunks(records).chain(end).boxed()))
    }

    async fn import(
        &self,
        request: Request<Streaming<ImportVolumeRequest>>,
    ) -> Result<Response<ImportVolumeResponse>, Status> {
        let mut requests = request.into_inner();
        let first = requests.message().await?;
        let first = first.ok_or_else(|| Status::invalid_argument("the stream is empty"))?;
        let upload = Upload {
            requests,
            data: first.data,
            is_last: first.last,
        };
        let imported =
            self.runtime
                .import_volume(VolumeId(first.volume_id), first.size_bytes, upload);
        imported.await.map_err(status)?;
        Ok(Response::new(ImportVolumeResponse {}))
    }

    async fn send_copy(
        &self,
        request: Request<Streaming<CopyRequest>>,
    ) -> Result<Response<copy::Responses>, Status> {
        let (runtime, exported) = (self.runtime.clone(), self.exported.clone());
        let mut requests = request.into_inner();
        let start = copy::read_start(&mut requests).await?;
        Ok(Response::new(match &start.round {
            Some(round) => mirror::send(runtime, round, requests).await?,
            None => copy::send(runtime, exported, &start, requests).await?,
        }))
    }

    async fn receive_copy(
        &self,
        request: Request<Streaming<CopyRequest>>,
    ) -> Result<Response<copy::Responses>, Status> {
        let (runtime, mut requests) = (self.runtime.clone(), request.into_inner());
        let start = copy::read_start(&mut requests).await?;
        Ok(Response::new(match start.round {
            Some(round) => mirror::receive(runtime, round, requests),
            None => copy::receive(runtime, start, requests),
        }))
    }

    async fn close_mirror(
        &self,
        request: Request<MirrorRound>,
    ) -> Result<Response<ClosedMirror>, Status> {
        let until_unix_ms = mirror::close(self.runtime.clone(), request.get_ref()).await?;
        Ok(Response::new(ClosedMirror { until_unix_ms }))
    }
}

fn chunks(reader: impl Read + Send + 'static) -> Chunks {
    let chunks = stream::try_unfold(reader, |mut reader| {
        blocking(move || {
            let mut data = Vec::with_capacity(CHUNK_BYTES as usize);
            let length = reader.by_ref().take(CHUNK_BYTES).read_to_end(&mut data)?;
            let chunk = VolumeChunk { data: data.into() };
            Ok::<_, Status>((length > 0).then_some((chunk, reader)))
        })
    });
    chunks.boxed()
}

/// A blocking reader for the data of an import. Reading fails if the stream ends before the message
/// that is marked as the last.
struct Upload {
    requests: Streaming<ImportVolumeRequest>,
    data: Bytes,
    is_last: bool,
}

impl Read for Upload {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.data.is_empty() && !self.is_last {
            let next = Handle::current().block_on(self.requests.message());
            let next = next.ok().flatten();
            let next = next.ok_or_else(|| io::Error::other("the upload was interrupted"))?;
            (self.data, self.is_last) = (next.data, next.last);
        }
        (&mut self.data).reader().read(buffer)
    }
}
