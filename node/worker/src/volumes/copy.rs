//! Runs this node's side of one pass of a copy between two nodes.

use std::{sync::Arc, time::Duration};

use fleet_images::volume::copy::{self, Link, Pass, Target};
use fleet_model::ids::VolumeId;
use fleet_proto::internal::{CopyRequest, CopyResponse, CopyStart};
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::pipe;
use crate::{
    copies::Sides,
    error::{VolumeError, blocking},
    nfs::server::Exported,
    runtime::Runtime,
};

/// How long a final pass waits for the withdrawal of an NFS export, which the leader orders at about
/// the same time.
const WITHDRAWAL: Duration = Duration::from_secs(10);

pub(super) type Responses = ReceiverStream<Result<CopyResponse, Status>>;

/// Fails at once if the volume cannot be copied, so that no destination is created.
pub(super) async fn send(
    runtime: Arc<Runtime>,
    mut exported: Exported,
    start: &CopyStart,
    requests: Streaming<CopyRequest>,
) -> Result<Responses, Status> {
    let (id, store) = (VolumeId(start.volume_id), runtime.volumes());
    let pass = match start.is_final {
        true => Pass::Final,
        false => Pass::Live,
    };
    if pass == Pass::Final {
        let withdrawn = exported.wait_for(|it| it.as_ref().is_some_and(|it| !it.contains(&id.0)));
        if !timeout(WITHDRAWAL, withdrawn)
            .await
            .is_ok_and(|it| it.is_ok())
        {
            let message = format!("volume {id} is still exported over NFS");
            return Err(Status::failed_precondition(message));
        }
        runtime.ensure_unused(id).await.map_err(status)?;
    }
    let opening = store.clone();
    let root = blocking(move || opening.open(id)).await.map_err(status)?;
    Ok(spawn(runtime, id, requests, move |sides, link| {
        sides.source.pass(&root, &store.find(id)?, pass, link)?;
        Ok(pass)
    }))
}

pub(super) fn receive(
    runtime: Arc<Runtime>,
    start: CopyStart,
    requests: Streaming<CopyRequest>,
) -> Responses {
    let (id, store) = (VolumeId(start.volume_id), runtime.volumes());
    spawn(runtime, id, requests, move |sides, link| {
        let root = match store.open_unfinished(id, start.size_bytes) {
            Err(VolumeError::Exists(_)) => {
                copy::confirm(&store.find(id)?, link)?;
                // The previous agent may have been killed while it published the volume.
                return store.publish_unfinished(id).map(|()| Pass::Final);
            }
            root => root?,
        };
        let state = store.unfinished_dir(id);
        let target = Target {
            root: &root,
            state: &state,
        };
        let pass = sides.destination.pass(target, link)?;
        if pass == Pass::Final {
            store.publish_unfinished(id)?;
        }
        Ok(pass)
    })
}

pub(super) async fn read_start(requests: &mut Streaming<CopyRequest>) -> Result<CopyStart, Status> {
    let start = requests.message().await?.and_then(|first| first.start);
    start.ok_or_else(|| Status::invalid_argument("the first message names no volume"))
}

pub(super) fn spawn(
    runtime: Arc<Runtime>,
    id: VolumeId,
    requests: Streaming<CopyRequest>,
    work: impl FnOnce(&mut Sides, Link<'_>) -> Result<Pass, VolumeError> + Send + 'static,
) -> Responses {
    let (responses, stream) = mpsc::channel(2);
    let turn = runtime.copies.begin(id);
    tokio::spawn(async move {
        let own = turn.clone();
        let work = move |link: Link<'_>| work(&mut own.sides(), link);
        let result = pipe::run(requests, &responses, &turn.replaced, work).await;
        let is_complete = matches!(result, Ok(Pass::Final));
        let report = async move {
            if let Err(error) = result {
                drop(responses.send(Err(status(error))).await);
            }
        };
        tokio::join!(report, runtime.copies.end(id, turn, is_complete));
    });
    ReceiverStream::new(stream)
}

pub(super) fn status(error: VolumeError) -> Status {
    match error {
        // The caller may take `NOT_FOUND` for an empty volume.
        VolumeError::Deleted(_) => Status::data_loss(error.to_string()),
        VolumeError::InUse { .. } => Status::failed_precondition(error.to_string()),
        _ => super::status::status(error),
    }
}
