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
use tokio::time::{Instant, sleep, timeout};

use crate::{context::Context, notify, store::audit};

/// Slack accepts about one message per second.
const MIN_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(300);
const MAX_RETRY_AFTER: Duration = Duration::from_secs(3_600);
/// Merged repeats and the ends of mutes become due without a change of the state.
const IDLE_INTERVAL: Duration = Duration::from_secs(15);
/// Progress over events without a notification is committed long before they are dropped.
const MAX_LAG: u64 = event::KEPT as u64 / 5;

/// Keeps one task per channel, so that a slow receiver delays no other.
pub(crate) async fn run(context: &Arc<Context>) {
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
}

async fn serve(context: Arc<Context>, id: Arc<str>) {
    let (mut states, mut pause) = (context.state.clone(), MIN_PAUSE);
    let mut limited_since = None;
    // A new leader may not have applied the last deliveries yet.
    let _ = context.quorum_read().await;
    loop {
        let state = states.borrow_and_update().clone();
        let channel = state
            .team
            .channels
            .get(&id)
            .filter(|it| !state.is_paused() && !notify::is_given_up(it));
        let result = match channel {
            Some(channel) => deliver(&context, &state, channel).await.transpose(),
            None => None,
        };
        let Some((channel, result)) = channel.zip(result) else {
            sleep(MIN_PAUSE).await;
            let _ = timeout(IDLE_INTERVAL, states.changed()).await;
            continue;
        };
        let retry_after = result.as_ref().err().and_then(|it| it.retry_after);
        limited_since = retry_after.map(|_| limited_since.unwrap_or_else(Instant::now));
        let asked = retry_after
            .unwrap_or_default()
            .clamp(MIN_PAUSE, MAX_RETRY_AFTER);
        // A limit of the rate is a failure only if it lasts.
        if limited_since.is_some_and(|it| it.elapsed() + asked < MAX_PAUSE) {
            sleep(asked).await;
            continue;
        }
        let result = result.map_err(|it| it.reason);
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
        sleep(pause.max(asked)).await;
    }
}

/// Sends what is next. Returns the progress if it should be committed.
async fn deliver(
    context: &Context,
    state: &State,
    channel: &Channel,
) -> Result<Option<Progress>, notify::Undelivered> {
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
    let is_due = (&progress.open, &progress.told) != (&stored.open, &stored.told)
        || progress.event > stored.event + MAX_LAG
        || channel.failure.is_some();
    Ok(is_due.then_some(progress))
}
