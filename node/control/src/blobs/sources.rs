//! `fleet.internal.BlobSources`: tells workers from where to fetch an artefact.

use std::{collections::BTreeMap, sync::Arc};

use fleet_blobs::Digest;
use fleet_model::{
    cluster::node::Role,
    ids::NodeId,
    rules::sources::{FETCHES_PER_SOURCE, Source, Sources},
};
use fleet_proto::internal::{
    BlobSource, SourceRequest,
    blob_sources_server::{BlobSources, BlobSourcesServer},
    source_request::Step,
};
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::{Context, auth::access_control::calling_node};

#[derive(Clone)]
pub(crate) struct Service {
    context: Arc<Context>,
    /// Notifies when a reservation ends.
    all: watch::Sender<BTreeMap<Digest, Sources>>,
}

pub(crate) fn service(context: Arc<Context>) -> BlobSourcesServer<Service> {
    BlobSourcesServer::new(Service {
        context,
        all: watch::Sender::default(),
    })
}

#[tonic::async_trait]
impl BlobSources for Service {
    type ReserveStream = ReceiverStream<Result<BlobSource, Status>>;

    async fn reserve(
        &self,
        request: Request<Streaming<SourceRequest>>,
    ) -> Result<Response<Self::ReserveStream>, Status> {
        let (node, mut steps) = (
            NodeId(calling_node(&request)?.name.node),
            request.into_inner(),
        );
        let digest = match next(&mut steps).await {
            Some(Step::Digest(text)) => Digest::parse(&text),
            _ => None,
        };
        let digest =
            digest.ok_or_else(|| Status::invalid_argument("the first request needs a digest"))?;
        if self
            .context
            .state
            .borrow()
            .nodes_with(Role::Worker)
            .nth(FETCHES_PER_SOURCE)
            .is_none()
        {
            return Err(Status::failed_precondition(
                "the control nodes serve so few workers at once",
            ));
        }
        let (service, (responses, stream)) = (self.clone(), mpsc::channel(1));
        tokio::spawn(async move {
            let source = tokio::select! {
                source = service.wait_for_source(&digest, node) => source,
                () = responses.closed() => return,
            };
            let node_id = match source {
                Source::ControlNodes => None,
                Source::Worker(node) => Some(node.0),
            };
            let _ = responses.send(Ok(BlobSource { node_id })).await;
            let fetched = next(&mut steps).await.map(|it| it == Step::Fetched(true));
            let now = service.context.now();
            service.all.send_modify(|all| {
                all.entry(digest)
                    .or_default()
                    .release(source, node, fetched, now);
                all.retain(|_, it| it.is_in_use(now));
            });
        });
        Ok(Response::new(ReceiverStream::new(stream)))
    }
}

impl Service {
    async fn wait_for_source(&self, digest: &Digest, node: NodeId) -> Source {
        let (mut releases, mut source) = (self.all.subscribe(), None);
        loop {
            self.all.send_if_modified(|all| {
                source = all
                    .entry(digest.clone())
                    .or_default()
                    .reserve(node, self.context.now());
                false
            });
            match source {
                Some(source) => return source,
                None => drop(releases.changed().await),
            }
        }
    }
}

async fn next(steps: &mut Streaming<SourceRequest>) -> Option<Step> {
    steps.message().await.ok()??.step
}
