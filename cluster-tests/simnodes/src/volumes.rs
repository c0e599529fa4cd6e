//! The volumes of a worker, which are empty and never change.

use fleet_local::clock;
use fleet_proto::internal::{
    self as wire, node_caches_server::NodeCaches, node_volumes_server::NodeVolumes,
};
use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use tonic::{Request, Response, Status, Streaming};

pub(crate) struct Volumes;

type Reply<T> = Result<Response<T>, Status>;
type Responses<T> = BoxStream<'static, Result<T, Status>>;

/// One side of a round without changes. It sends a few bytes, and ends when it has those of the other side.
fn round(requests: Request<Streaming<wire::CopyRequest>>) -> Reply<Responses<wire::CopyResponse>> {
    let own = wire::CopyResponse {
        data: [0; 64].as_slice().into(),
        ..Default::default()
    };
    // The first request names the round.
    let end = requests.into_inner().take(2).filter_map(async |_| None);
    Ok(Response::new(stream::iter([Ok(own)]).chain(end).boxed()))
}

#[tonic::async_trait]
impl NodeVolumes for Volumes {
    type ExportStream = Responses<wire::VolumeChunk>;
    type ReadFilesStream = Responses<wire::VolumeChunk>;
    type SendCopyStream = Responses<wire::CopyResponse>;
    type ReceiveCopyStream = Responses<wire::CopyResponse>;

    async fn export(&self, _: Request<wire::ExportVolumeRequest>) -> Reply<Self::ExportStream> {
        let data = [0; 1024].as_slice().into();
        Ok(Response::new(
            stream::iter([Ok(wire::VolumeChunk { data })]).boxed(),
        ))
    }

    async fn import(
        &self,
        _: Request<Streaming<wire::ImportVolumeRequest>>,
    ) -> Reply<wire::ImportVolumeResponse> {
        Err(Status::unimplemented("a simulated worker stores nothing"))
    }

    async fn send_copy(
        &self,
        requests: Request<Streaming<wire::CopyRequest>>,
    ) -> Reply<Self::SendCopyStream> {
        round(requests)
    }

    async fn receive_copy(
        &self,
        requests: Request<Streaming<wire::CopyRequest>>,
    ) -> Reply<Self::ReceiveCopyStream> {
        round(requests)
    }

    async fn close_mirror(&self, _: Request<wire::MirrorRound>) -> Reply<wire::ClosedMirror> {
        let until_unix_ms = Some(clock::unix_ms());
        Ok(Response::new(wire::ClosedMirror { until_unix_ms }))
    }

    async fn read_files(&self, _: Request<wire::ReadFilesRequest>) -> Reply<Self::ReadFilesStream> {
        Err(Status::unimplemented("a simulated worker stores nothing"))
    }
}

#[tonic::async_trait]
impl NodeCaches for Volumes {
    async fn prefetch(&self, _: Request<wire::PrefetchRequest>) -> Reply<wire::PrefetchResponse> {
        Ok(Response::new(Default::default()))
    }
}
