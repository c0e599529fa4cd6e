//! Calls an outside monitor every minute, so that it notices a cluster that sends nothing.

use std::{sync::Arc, time::Duration};

use fleet_model::{State, command::ProblemChange};
use tokio::time::{MissedTickBehavior, interval};

use crate::{context::Context, outbound};

const INTERVAL: Duration = Duration::from_secs(60);
/// So many failed requests in a row are a problem.
const ATTEMPTS: u32 = 3;

pub(crate) async fn run(context: Arc<Context>) {
    context.while_leader(|| beat(&context)).await;
}

async fn beat(context: &Context) {
    let (mut ticks, mut failures) = (interval(INTERVAL), 0);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let Ok(state) = context.quorum_read().await else {
            continue;
        };
        let Some(heartbeat) = state.team.heartbeat.as_ref().filter(|_| can_tell(&state)) else {
            continue;
        };
        let failure = send(&heartbeat.url).await.err();
        failures = if failure.is_some() { failures + 1 } else { 0 };
        if !(1..ATTEMPTS).contains(&failures) && failure.is_some() != heartbeat.failure.is_some() {
            // The next round repeats it.
            drop(
                context
                    .propose(&ProblemChange::RecordHeartbeat { failure }.into())
                    .await,
            );
        }
    }
}

/// A paused cluster is a rehearsal, which must not hide an outage of the real one.
fn can_tell(state: &State) -> bool {
    let channels = &state.team.channels;
    !state.is_paused() && (channels.is_empty() || channels.values().any(|it| it.failure.is_none()))
}

/// Only an admin of the cluster sets the URL, so it may be private. An error never has it.
pub(crate) async fn send(url: &str) -> Result<(), String> {
    let response = outbound::client()?.get(outbound::parse(url)?).send().await;
    let status = response.map_err(outbound::describe)?.status();
    status
        .is_success()
        .then_some(())
        .ok_or_else(|| format!("the server returned {status}"))
}
