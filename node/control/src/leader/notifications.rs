//! Sends the notifications of each channel, in order and at least once.

use std::{sync::Arc, time::Duration};

use fleet_local::duties::PerKey;
use fleet_model::{
    State,
    cluster::event,
    command::ChannelChange,
    rules::notifications,
    team::channel::{Channel, Progress, Topic},
};
use tokio::time::{sleep, timeout};

use crate::{context::Context, notify, store::audit};

/// Slack accepts about one message per second.
const MIN_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(300);
/// Merged repeats become due without a change of the state.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);
/// Progress over events without a notification is committed long before they are dropped.
const MAX_LAG: u64 = event::KEPT as u64 / 5;

/// Keeps one task per channel, so that a slow receiver delays no other.
pub(crate) async fn run(context: Arc<Context>) {
    context
        .while_leader(|| async {
            let mut states = context.state.clone();
            let mut tasks = PerKey::new(&context.alarms, "notifications");
            loop {
                let team = states.borrow().team.clone();
                tasks.retain(|id| team.channels.contains_key(id));
                for id in team.channels.keys() {
                    tasks.ensure(id.clone(), || serve(context.clone(), id.clone()));
                }
                let changed = states.wait_for(|state| !Arc::ptr_eq(&state.team, &team));
                tokio::select! {
                    changed = changed => if changed.is_err() { return },
                    () = tasks.ended() => {}
                }
            }
        })
        .await;
}

async fn serve(context: Arc<Context>, id: Arc<str>) {
    let (mut states, mut pause) = (context.state.clone(), MIN_PAUSE);
    // A new leader may not have applied the last deliveries yet.
    let _ = context.quorum_read().await;
    loop {
        let state = states.borrow_and_update().clone();
        let channel = state.team.channels.get(&id).filter(|_| !state.is_paused());
        let result = match channel {
            Some(channel) => deliver(&context, &state, channel).await.transpose(),
            None => None,
        };
        let Some((channel, result)) = channel.zip(result) else {
            sleep(MIN_PAUSE).await;
            let _ = timeout(IDLE_INTERVAL, states.changed()).await;
            continue;
        };
        pause = if result.is_ok() {
            MIN_PAUSE
        } else {
            MAX_PAUSE.min(2 * pause)
        };
        if result.is_ok() || result.as_ref().err() != channel.failure.as_ref() {
            let change = ChannelChange::RecordDelivery {
                id: id.clone(),
                expected_revision: channel.revision,
                result,
            };
            if let Err(error) = context.propose(&change.into()).await {
                tracing::warn!(%error, channel = %id, "cannot record a delivery");
            }
        }
        sleep(pause).await;
    }
}

/// Sends what is next. Returns the progress if it should be committed.
async fn deliver(
    context: &Context,
    state: &State,
    channel: &Channel,
) -> Result<Option<Progress>, String> {
    let (stored, mut progress) = (&channel.progress, channel.progress.clone());
    if let Some(notification) = notifications::next(state, channel, &mut progress, context.now()) {
        Box::pin(notify::send(state, channel, &notification)).await?;
        return Ok(Some(progress));
    }
    if channel.topics.contains(&Topic::Audit) && stored.audit_record < state.audit.last_sequence() {
        let mut records = audit::around(&state.audit, stored.audit_record + 1)
            .map_err(|error| error.to_string())?;
        progress.audit_record = records.last().map_or(stored.audit_record, |it| it.sequence);
        records.retain(|it| it.sequence > stored.audit_record && channel.scope.includes(&it.scope));
        Box::pin(notify::forward_audit(state, channel, &records)).await?;
        return Ok(Some(progress));
    }
    let is_due = progress.open != stored.open
        || progress.event > stored.event + MAX_LAG
        || channel.failure.is_some();
    Ok(is_due.then_some(progress))
}
