//! Relays messages between a control node and the socket of a session process.

use std::{io, sync::Arc};

use bytes::BytesMut;
use fleet_exec::{MAX_CHUNK, frame};
use fleet_model::ids::FrontendId;
use fleet_proto::{
    internal::{
        NodeExecRequest,
        node_exec_server::{NodeExec, NodeExecServer},
    },
    v1::{SessionRequest, SessionResponse, session_request::Kind},
};
use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::unix::{OwnedReadHalf, OwnedWriteHalf},
};
use tonic::{Code, Request, Response, Status, Streaming};

use super::Error;
use crate::{error::error_chain, reconcile::Reconciler, runtime::Runtime};
use fleet_supervisor::Refusal;

type Responses = BoxStream<'static, Result<SessionResponse, Status>>;

pub(crate) struct Service {
    runtime: Arc<Runtime>,
    reconciler: Reconciler,
}

pub(crate) fn server(runtime: Arc<Runtime>, reconciler: Reconciler) -> NodeExecServer<Service> {
    NodeExecServer::new(Service {
        runtime,
        reconciler,
    })
}

#[tonic::async_trait]
impl NodeExec for Service {
    type SessionStream = Responses;

    async fn session(
        &self,
        request: Request<Streaming<NodeExecRequest>>,
    ) -> Result<Response<Responses>, Status> {
        let mut requests = request.into_inner();
        let first = requests.message().await?.unwrap_or_default();
        let compressed = first.compressed();
        let (id, first) = (first.frontend_id, first.request.unwrap_or_default());
        let Some(Kind::Open(open)) = &first.kind else {
            return Err(Status::invalid_argument("the first message must be open"));
        };
        let launch = self.reconciler.running(FrontendId(id)).await;

        let socket = self
            .runtime
            .open_session(FrontendId(id), launch.as_ref(), open, compressed);
        let (reader, writer) = socket.await.map_err(status)?.into_split();
        // A separate task, so that the client's final `close` message reaches the session process
        // even if the response stream is dropped first.
        tokio::spawn(forward(first, requests, writer));
        Ok(Response::new(responses(reader)))
    }
}

async fn forward(
    mut request: SessionRequest,
    mut requests: Streaming<NodeExecRequest>,
    mut socket: OwnedWriteHalf,
) -> io::Result<()> {
    let mut buffer = BytesMut::new();
    loop {
        frame::encode(&request, &mut buffer);
        socket.write_all_buf(&mut buffer).await?;
        let Ok(Some(next)) = requests.message().await else {
            return Ok(());
        };
        request = next.request.unwrap_or_default();
    }
}

/// Returns the messages from the socket. The stream ends on any error; the client then reconnects
/// and learns whether the session still exists.
fn responses(socket: OwnedReadHalf) -> Responses {
    stream::unfold(
        (socket, BytesMut::new()),
        |(mut socket, mut buffer)| async move {
            loop {
                if let Some(response) = frame::decode(&mut buffer).ok()? {
                    return Some((Ok(response), (socket, buffer)));
                }
                buffer.reserve(MAX_CHUNK);
                if socket.read_buf(&mut buffer).await.ok()? == 0 {
                    return None;
                }
            }
        },
    )
    .boxed()
}

fn status(error: Error) -> Status {
    let code = match &error {
        Error::Invalid(_) => Code::InvalidArgument,
        Error::NotRunning | Error::Ended => Code::NotFound,
        Error::TooMany => Code::ResourceExhausted,
        Error::Failed(_) | Error::Runtime(_) => Code::FailedPrecondition,
        Error::Supervisor(error) => match error.refusal() {
            Some(Refusal::Spawn | Refusal::Invalid) => Code::FailedPrecondition,
            _ => Code::Unavailable,
        },
        Error::Unresponsive => Code::Unavailable,
    };
    Status::new(code, error_chain(&error))
}
