//! Kept data, of which the fake node has none.

use fleet_proto::v1::*;
use futures::stream::BoxStream;
use tonic::{Request, Response, Status};

use super::Fake;

type RpcResult<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl kept_server::Kept for Fake {
    type ReadStream = BoxStream<'static, Result<ExportResponse, Status>>;

    async fn list(&self, _: Request<ListKeptRequest>) -> RpcResult<ListKeptResponse> {
        Ok(Response::new(ListKeptResponse {
            days: 7,
            ..ListKeptResponse::default()
        }))
    }

    async fn restore(&self, _: Request<RestoreKeptRequest>) -> RpcResult<RestoreKeptResponse> {
        Err(Status::unimplemented("not in the fake"))
    }

    async fn purge(&self, _: Request<PurgeKeptRequest>) -> RpcResult<PurgeKeptResponse> {
        Err(Status::unimplemented("not in the fake"))
    }

    async fn read(&self, _: Request<ReadKeptRequest>) -> RpcResult<Self::ReadStream> {
        Err(Status::unimplemented("not in the fake"))
    }
}
