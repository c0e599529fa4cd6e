//! Calls an outside monitor every minute, so that it notices a cluster that sends nothing.

use std::time::Duration;

use fleet_model::command::ProblemChange;
use tokio::time::{MissedTickBehavior, interval};

use crate::{context::Context, outbound};

const INTERVAL: Duration = Duration::from_secs(60);
/// So many failed requests in a row are a problem.
const ATTEMPTS: u32 = 3;

pub(crate) async fn run(context: &Context) {
    let (mut ticks, mut failures) = (interval(INTERVAL), 0);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let Ok(state) = context.quorum_read().await else {
            continue;
        };
        let Some(heartbeat) = state
            .team
            .heartbeat
            .as_ref()
            .filter(|_| state.sends_heartbeats())
        else {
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

/// Only an admin of the cluster sets the URL, so it may be private. An error never has it.
pub(crate) async fn send(url: &str) -> Result<(), String> {
    let response = outbound::client()?.get(outbound::parse(url)?).send().await;
    let status = response.map_err(outbound::describe)?.status();
    status
        .is_success()
        .then_some(())
        .ok_or_else(|| format!("the server returned {status}"))
}
