//! Collects the history of metrics on the leader, and copies it between the control nodes.

use std::{sync::Arc, time::Duration};

use fleet_local::streams::{Connection, ControlStreams};
use fleet_model::{
    history::{Batch, Inventory, TICK},
    status::Source,
};
use fleet_proto::internal::{
    FollowHistoryRequest, HistoryBatch,
    history_client::HistoryClient,
    history_server::{self, HistoryServer},
};
use fleet_wire::Wire as _;
use futures::{
    StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::BroadcastStream;
use tonic::{Request, Response, Status, transport::Channel};

use crate::{
    context::{Context, control_peers},
    limits::MAX_MESSAGE_BYTES,
    store::history::{Error, History},
};

const RETRY_DELAY: Duration = Duration::from_secs(2);
/// A new call compares the inventories again, and so fills any gap.
const CALL_DURATION: Duration = Duration::from_secs(600);

pub(crate) async fn run(context: Arc<Context>) {
    let follow_all = async {
        let mut streams = ControlStreams::default();
        loop {
            streams.update(&context.node.trust, control_peers(&context), |peer| {
                keep_following(context.clone(), peer)
            });
            sleep(RETRY_DELAY).await;
        }
    };
    tokio::join!(follow_all, context.while_leader(|| collect(&context)));
}

/// Runs `work` on a thread that may block.
pub(crate) async fn with_store<T: Send + 'static>(
    context: &Context,
    work: impl FnOnce(&History) -> Result<T, Error> + Send + 'static,
) -> Result<T, Status> {
    let history = context.history.clone();
    let result = tokio::task::spawn_blocking(move || work(&history)).await;
    let result = result.unwrap_or_else(|panic| Err(Error::Io(panic.into())));
    result
        .map_err(|error| Status::unavailable(format!("cannot use the history of metrics: {error}")))
}

async fn collect(context: &Context) {
    loop {
        // Until the next multiple of a tick, even if the last sleep has ended a little early.
        let now = context.now().0;
        sleep(Duration::from_millis(
            (now + TICK.0 / 5).next_multiple_of(TICK.0) - now,
        ))
        .await;
        let state = context.local_state();
        let machine = |&node| {
            context
                .monitor
                .report(node, Source::Agent)
                .map(|it| (node, it.load, it.disk))
        };
        let machines: Vec<_> = state.nodes.keys().filter_map(machine).collect();
        let batches = context
            .observations
            .collector()
            .tick(&state, &machines, context.now());
        for batch in batches {
            let message = encode(&batch);
            if let Err(status) = store(context, batch).await {
                tracing::warn!("{}", status.message());
            }
            let _ = context.new_batches.send(message);
        }
    }
}

async fn store(context: &Context, batch: Batch) -> Result<(), Status> {
    // The remaining space is for the Raft log.
    if fleet_images::space::measure(&context.node.settings.data_dir)
        .is_ok_and(|disk| disk.is_full())
    {
        return Ok(());
    }
    with_store(context, move |history| history.put(&batch)).await
}

async fn keep_following(context: Arc<Context>, mut peer: Connection) {
    loop {
        let result = timeout(CALL_DURATION, follow(&context, peer.channel())).await;
        peer.call_ended("history", result.unwrap_or(Ok(()))).await;
        sleep(RETRY_DELAY).await;
    }
}

async fn follow(context: &Context, channel: Channel) -> Result<(), Status> {
    let inventory = with_store(context, History::inventory)
        .await?
        .encode()
        .into();
    let mut client = HistoryClient::new(channel).max_decoding_message_size(2 * MAX_MESSAGE_BYTES);
    let mut batches = client
        .follow(FollowHistoryRequest { inventory })
        .await?
        .into_inner();
    while let Some(message) = batches.message().await? {
        store(context, Batch::decode(&message.batch).map_err(undecodable)?).await?;
    }
    Ok(())
}

pub(crate) fn service(context: Arc<Context>) -> HistoryServer<impl history_server::History> {
    HistoryServer::new(Service(context))
}

struct Service(Arc<Context>);

#[tonic::async_trait]
impl history_server::History for Service {
    type FollowStream = BoxStream<'static, Result<HistoryBatch, Status>>;

    async fn follow(
        &self,
        request: Request<FollowHistoryRequest>,
    ) -> Result<Response<Self::FollowStream>, Status> {
        let theirs = Inventory::decode(&request.get_ref().inventory).map_err(undecodable)?;
        let context = self.0.clone();
        let new = BroadcastStream::new(context.new_batches.subscribe());
        let mut missing = with_store(&context, History::inventory).await?.batches;
        missing.retain(|id, ticks| theirs.lacks(id, *ticks));
        // The longest periods come first, because a few of them cover the whole history.
        let old = stream::iter(missing.into_keys().rev()).filter_map(move |id| {
            let context = context.clone();
            async move {
                with_store(&context, move |history| history.get(id))
                    .await
                    .transpose()
            }
        });
        let new = new.map_err(|_| Status::aborted("the caller has fallen behind"));
        Ok(Response::new(
            stream::select(old.map_ok(|batch| encode(&batch)), new).boxed(),
        ))
    }
}

fn encode(batch: &Batch) -> HistoryBatch {
    HistoryBatch {
        batch: batch.encode().into(),
    }
}

fn undecodable(error: fleet_wire::Error) -> Status {
    Status::invalid_argument(error.to_string())
}
