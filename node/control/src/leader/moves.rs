//! The leader's task that copies the data of moves. `fleet_model` decides when a pass runs, and what
//! follows it. A pass belongs to one revision of its move, and is dropped when that changes.

use std::{panic::AssertUnwindSafe, sync::Arc, time::Duration};

use bytes::Bytes;
use fleet_local::duties::PerKey;
use fleet_model::{
    Command, State,
    command::{MoveCommand, MoveStep},
    data::{
        moves::{Move, Phase},
        resource::engine::{Engine, Tool},
    },
    ids::VolumeId,
    time::Millis,
};
use fleet_proto::internal::{CopyResponse, CopyStart, node_caches_client::NodeCachesClient};
use futures::{FutureExt as _, stream};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status};

use crate::workers::tool;
use crate::{
    context::{Context, periodic::RETRY_DELAY},
    errors::CommandError,
    sessions::assignments::prefetch,
    workers::volumes,
};

/// The delay before a step or a final pass is repeated. It is short, because requests wait.
const PAUSED_RETRY_DELAY: Duration = Duration::from_millis(500);

const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pass {
    /// Runs while processes use the source.
    Live,
    /// Requires that the source is unused, and makes the destination a volume.
    Final,
}

pub(crate) async fn run(context: &Arc<Context>) {
    let mut states = context.state.clone();
    let mut attempts = PerKey::new(&context.alarms, "moves");
    loop {
        let state = states.borrow_and_update().clone();
        for it in state.running_moves() {
            let pass = match it.phase {
                Phase::Copying { .. } => Pass::Live,
                // The task of the mirror runs its last round.
                Phase::Finishing if it.mirror.is_none() => Pass::Final,
                _ => continue,
            };
            attempts.ensure(it.id, || attempt(context.clone(), it.clone(), pass));
        }
        tokio::select! {
            changed = states.changed() => if changed.is_err() { return },
            () = attempts.ended() => {}
        }
    }
}

/// Runs one pass and commits its result.
async fn attempt(context: Arc<Context>, it: Move, pass: Pass) {
    let has_changed = |state: &State| state.moves.get(&it.id) != Some(&it);
    let mut states = context.state.clone();
    let changed = async { states.wait_for(has_changed).await.is_ok() };
    let work = async {
        let step = AssertUnwindSafe(step(&context, &it, pass)).catch_unwind();
        let step = Box::pin(step).await.unwrap_or_else(|_| MoveStep::Failed {
            reason: "internal error; see the log of the leader".to_owned(),
        });
        commit(&context, &it, step).await;
    };
    tokio::select! {
        () = work => {}
        _ = changed => {}
    }
    context.observations.record_copied(it.id, None);
}

async fn step(context: &Arc<Context>, it: &Move, pass: Pass) -> MoveStep {
    if it.interruptions > 0 {
        let delay = match pass {
            Pass::Live => RETRY_DELAY,
            Pass::Final => PAUSED_RETRY_DELAY,
        };
        sleep(delay).await;
    }
    let result = match pass {
        Pass::Live => live_pass(context, it).await,
        Pass::Final => copy(context, it, pass).await.map(|()| MoveStep::Switch),
    };
    result.unwrap_or_else(|status| {
        let reason = status.message().to_owned();
        tracing::warn!(id = %it.id, ?pass, reason, "a pass of a move has failed");
        match status.code() {
            Code::ResourceExhausted
            | Code::DataLoss
            | Code::AlreadyExists
            | Code::InvalidArgument => MoveStep::Failed { reason },
            _ => MoveStep::Interrupted { reason },
        }
    })
}

/// The images are fetched meanwhile. That counts for the duration of the pass, so after a long fetch
/// another pass copies what has changed.
async fn live_pass(context: &Arc<Context>, it: &Move) -> Result<MoveStep, Status> {
    if it.mirror.is_some() {
        fetch_images(context, it).boxed().await?;
        return Ok(MoveStep::Copied { took: Millis(0) });
    }
    checkpoint(context, it).await;
    let start = Instant::now();
    let copied = copy(context, it, Pass::Live).boxed();
    tokio::try_join!(fetch_images(context, it).boxed(), copied)?;
    let took = Millis(u64::try_from(start.elapsed().as_millis()).unwrap_or(u64::MAX));
    Ok(MoveStep::Copied { took })
}

async fn fetch_images(context: &Context, it: &Move) -> Result<(), Status> {
    let request = prefetch::request(&context.local_state(), it);
    let mut caches = NodeCachesClient::new(context.workers.channel(it.to.node).await?);
    // Without `boxed`, the compiler cannot prove that the callers are `Send`.
    let fetched = caches.prefetch(request).boxed().await;
    fetched.map(drop).map_err(|status| {
        let (node, why) = (&it.to.name, status.message());
        let message = format!("node {node} cannot fetch the code or images: {why}");
        Status::new(status.code(), message)
    })
}

/// Makes PostgreSQL write its buffers now. It would otherwise do so when it stops, and the final
/// pass would have to copy them. A failure only makes the pause longer.
async fn checkpoint(context: &Arc<Context>, it: &Move) {
    let state = context.local_state();
    let resource = it.resource_key().and_then(|key| state.resources.get(&key));
    let server = resource.and_then(|it| Some((it.definition.engine()?, it.healthy_process()?.id)));
    let Some((engine @ (Engine::Postgres | Engine::Postgis), process)) = server else {
        return;
    };
    let argv = engine.tool(Tool::Sql).unwrap_or_default();
    let sql = stream::iter([Ok(Bytes::from_static(b"CHECKPOINT;"))]);
    let run = tool::run(context, process, argv, sql, None).boxed();
    if let Ok(Err(error)) = timeout(CHECKPOINT_TIMEOUT, run).await {
        tracing::warn!(id = %it.id, %error, "no checkpoint before a pass of a move");
    }
}

async fn copy(context: &Context, it: &Move, pass: Pass) -> Result<(), Status> {
    let state = context.local_state();
    let size_of = |id| state.volumes.get(&id)?.size_to_enforce();
    let count = it.items.len() as u64;
    for (done, item) in (0..).zip(&it.items) {
        let start = |volume: VolumeId| CopyStart {
            volume_id: volume.0,
            is_final: pass == Pass::Final,
            size_bytes: size_of(item.copy),
            round: None,
        };
        let (from, to) = (
            (it.from.node, start(item.source)),
            (it.to.node, start(item.copy)),
        );
        let progress = |report: CopyResponse| {
            let of_item = report.done_bytes.saturating_mul(100) / report.changed_bytes.max(1);
            // Clients print each change as a line.
            let percent = (done * 100 + of_item.min(99)) / count / 5 * 5;
            let percent = u8::try_from(percent).ok().filter(|percent| *percent > 0);
            context.observations.record_copied(it.id, percent);
        };
        match volumes::connect(context, from, to, progress).await {
            // The copy starts empty too.
            Err(status) if volumes::means_empty(context, item.source, &status) => {}
            result => drop(result?),
        }
    }
    Ok(())
}

pub(super) async fn commit(context: &Context, it: &Move, step: MoveStep) {
    let command = Command::MoveData(MoveCommand::Step {
        id: it.id,
        expected_revision: it.revision,
        step,
    });
    match context.propose(&command).await {
        Ok(_) => {}
        // The local state is outdated. Catch up, so that the next attempt has the new revision.
        Err(CommandError::Rejected(_)) => drop(context.quorum_read().await),
        Err(error) => {
            tracing::warn!(%error, id = %it.id, "cannot record the progress of a move");
            sleep(PAUSED_RETRY_DELAY).await;
        }
    }
}
