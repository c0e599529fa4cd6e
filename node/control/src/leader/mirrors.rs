//! The leader's task that runs the rounds of mirrors, and closes them.

use std::{sync::Arc, time::Duration};

use fleet_local::{clock::BootTime, duties::PerKey};
use fleet_model::{
    State, Time,
    command::{MirrorStep, MoveStep, ProtectionChange},
    data::{
        mirror::{self, Item, Mirror},
        moves::Move,
    },
    ids::{MoveId, VolumeId},
    plan::mirrors::Rounds,
    time::Millis,
};
use fleet_proto::internal::{
    CopyStart, MirrorRound, node_caches_client::NodeCachesClient,
    node_volumes_client::NodeVolumesClient,
};
use futures::FutureExt as _;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tonic::{Code, Status};

use crate::{context::Context, sessions::assignments::prefetch, workers::volumes};

const POLL: Duration = Duration::from_secs(1);

const MAX_RETRY_DELAY: Duration = Duration::from_mins(10);

/// A worker removes the images that it has not used for some time.
const PREFETCH_INTERVAL: Duration = Duration::from_mins(10);

type Moves = watch::Receiver<imbl::OrdMap<MoveId, Move>>;

/// Keeps one task per mirror. It ends when the mirror is closed, or when the sources have moved.
pub(crate) async fn run(context: &Arc<Context>) {
    let key = |it: &Mirror| {
        (
            it.id,
            it.is_closing(),
            Vec::from_iter(it.items.iter().map(|it| it.source)),
        )
    };
    let (mut states, mut tasks) = (
        context.state.clone(),
        PerKey::new(&context.alarms, "mirrors"),
    );
    // The task of each mirror waits for its handover, and must not wake up for every commit.
    let moves = watch::Sender::new(Default::default());
    loop {
        let mirrors = states.borrow_and_update().mirrors.clone();
        let current = states.borrow().moves.clone();
        moves.send_if_modified(|old| !current.ptr_eq(&std::mem::replace(old, current.clone())));
        for (id, ..) in tasks
            .retain(|it: &(VolumeId, _, _)| mirrors.get(&it.0).is_some_and(|now| key(now) == *it))
        {
            context.observations.record_round(id, None);
        }
        for it in mirrors.values() {
            tasks.ensure(key(it), || {
                keep(context.clone(), it.clone(), moves.subscribe())
            });
        }
        let has_changed = |it: &State| !it.mirrors.ptr_eq(&mirrors) || !it.moves.ptr_eq(&current);
        tokio::select! {
            has_ended = async { states.wait_for(has_changed).await.is_err() } => if has_ended { return },
            () = tasks.ended() => {}
        }
    }
}

async fn keep(context: Arc<Context>, it: Mirror, moves: Moves) {
    if it.is_closing() {
        return close(&context, &it).boxed().await;
    }
    let rounds = watch::Sender::new(Rounds::new(uptime()));
    tokio::join!(
        copy(&context, &it, &rounds, moves).boxed(),
        report(&context, &it, rounds.subscribe()).boxed(),
        fetch_images(&context, &it).boxed(),
    );
}

fn uptime() -> Time {
    Time(BootTime::now().0)
}

async fn copy(context: &Context, it: &Mirror, rounds: &watch::Sender<Rounds>, mut moves: Moves) {
    loop {
        let (state, start, time) = (context.local_state(), uptime(), context.now());
        let Some(current) = state.mirrors.get(&it.id).filter(|it| it.can_copy(&state)) else {
            sleep(POLL).await;
            continue;
        };
        let elapsed = || Duration::from(uptime().since(start));
        let handover = current.awaiting_last_round(&state);
        let (step, delay) = match round(context, &state, current, time.0, handover.is_some()).await
        {
            Ok(pause) => {
                context
                    .observations
                    .record_round(it.id, Some((time, pause)));
                rounds.send_modify(|it| it.completed(start, uptime(), pause));
                (
                    MoveStep::Switch,
                    Duration::from(mirror::interval_after(pause)).saturating_sub(elapsed()),
                )
            }
            Err(status) => {
                let (reason, at_copy) = (
                    status.message().to_owned(),
                    volumes::is_from_destination(&status),
                );
                tracing::info!(mirror = %it.id, reason, "a round has failed");
                rounds.send_modify(|it| it.failed(reason.clone(), at_copy, start, uptime()));
                // Other errors would recur.
                let delay = match status.code() {
                    Code::Unavailable | Code::Aborted => POLL,
                    _ => (5 * elapsed()).clamp(POLL, MAX_RETRY_DELAY),
                };
                (MoveStep::Interrupted { reason }, delay)
            }
        };
        if let Some(handover) = handover {
            super::moves::commit(context, handover, step).await;
            sleep(POLL).await;
        } else {
            let is_awaited =
                moves.wait_for(|_| it.awaiting_last_round(&context.state.borrow()).is_some());
            drop(timeout(delay, is_awaited.map(drop)).await);
        }
    }
}

/// Returns for how long the users were paused.
async fn round(
    context: &Context,
    state: &State,
    it: &Mirror,
    started_unix_ms: u64,
    is_last: bool,
) -> Result<Millis, Status> {
    let (Some(from), Some(to)) = (it.source_node(state), it.node(state)) else {
        return Err(Status::unavailable("a node was removed"));
    };
    let start = |volume: fn(&Item) -> VolumeId| CopyStart {
        round: Some(MirrorRound {
            started_unix_ms,
            is_last,
            ..describe(state, it, volume)
        }),
        ..CopyStart::default()
    };
    let (from, to) = (
        (from.id, start(|it| it.source)),
        (to.id, start(|it| it.copy)),
    );
    Ok(Millis(
        volumes::connect(context, from, to, drop).await?.paused_ms,
    ))
}

fn describe(state: &State, it: &Mirror, volume: fn(&Item) -> VolumeId) -> MirrorRound {
    // A copy with a size grows with its source.
    let size = |item: &Item| {
        let source = state
            .volumes
            .get(&item.source)
            .and_then(|it| it.size.as_ref()?.enforced_bytes().or(it.size_for_copy()));
        Some(state.volumes.get(&item.copy)?.size_to_enforce()?).max(source)
    };
    let volumes = it.items.iter().map(|item| CopyStart {
        volume_id: volume(item).0,
        size_bytes: size(item),
        ..CopyStart::default()
    });
    MirrorRound {
        mirror_id: it.id.0,
        volumes: volumes.collect(),
        bases: it
            .bases
            .iter()
            .map(|(copy, base)| (copy.0, base.0))
            .collect(),
        bases_until_unix_ms: it.bases_until.unwrap_or_default().0,
        ..MirrorRound::default()
    }
}

/// Commits the changes between current and behind, also during a long round.
async fn report(context: &Context, it: &Mirror, mut rounds: watch::Receiver<Rounds>) {
    loop {
        let state = context.local_state();
        let current = state.mirrors.get(&it.id);
        let is_connected = it.source_node(&state).is_some_and(|it| {
            context
                .observations
                .has_recent_heartbeat(it.id, context.now())
        });
        if let Some(current) = current.filter(|current| is_connected && current.items == it.items) {
            let step = rounds.borrow_and_update().step(&state, current, uptime());
            if let Some(step) = step {
                commit(context, current, step).await;
            }
        }
        drop(timeout(POLL, rounds.changed()).await);
    }
}

/// After a fail-over, the users start without a download.
async fn fetch_images(context: &Context, it: &Mirror) {
    let mut last = None;
    loop {
        let state = context.local_state();
        let request = prefetch::of_users(&state, it.users(&state));
        last.take_if(|(old, at): &mut (_, Instant)| {
            *old != request || at.elapsed() > PREFETCH_INTERVAL
        });
        if last.is_none()
            && let Some(node) = it.node(&state)
            && let Ok(channel) = context.workers.channel(node.id).await
            && NodeCachesClient::new(channel)
                .prefetch(request.clone())
                .boxed()
                .await
                .is_ok()
        {
            last = Some((request, Instant::now()));
        }
        sleep(10 * POLL).await;
    }
}

async fn close(context: &Context, it: &Mirror) {
    loop {
        let state = context.local_state();
        let Some((current, node)) = state.mirrors.get(&it.id).zip(it.node(&state)) else {
            return sleep(POLL).await;
        };
        let closed = async {
            let mut worker = NodeVolumesClient::new(context.workers.channel(node.id).await?);
            worker
                .close_mirror(describe(&state, it, |it| it.copy))
                .boxed()
                .await
        };
        let step = match closed.await {
            Ok(closed) => Some(MirrorStep::Closed {
                until: closed.get_ref().until_unix_ms.map(Time),
            }),
            Err(status) if matches!(status.code(), Code::NotFound | Code::DataLoss) => {
                Some(MirrorStep::Closed { until: None })
            }
            Err(status) => current.failure.is_none().then(|| MirrorStep::Lagging {
                reason: status.message().to_owned(),
            }),
        };
        if let Some(step) = step {
            commit(context, current, step).await;
        }
        sleep(POLL).await;
    }
}

/// The caller repeats a step that fails.
async fn commit(context: &Context, it: &Mirror, step: MirrorStep) {
    let change = ProtectionChange::Mirror {
        id: it.id,
        expected_revision: it.revision,
        step,
    };
    if let Err(error) = context.propose(&change.into()).await {
        tracing::info!(%error, mirror = %it.id, "cannot record the state of a mirror");
    }
}
