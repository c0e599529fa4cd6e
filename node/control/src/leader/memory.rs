//! The leader's task that commits the measured memory of nodes and services.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};

use crate::context::Context;

const INTERVAL: Duration = Duration::from_secs(1);
/// In a large cluster, it pauses so many times as long as it has worked.
const IDLE_FACTOR: u32 = 100;

pub(crate) async fn run(context: Arc<Context>) {
    context.while_leader(|| record(&context)).await;
}

async fn record(context: &Context) {
    loop {
        let start = Instant::now();
        let commands = context
            .observations
            .memory()
            .plan(&context.local_state(), context.now());
        let pause = (IDLE_FACTOR * start.elapsed()).clamp(INTERVAL, 15 * INTERVAL);
        for command in commands {
            if let Err(error) = context.propose(&command).await {
                tracing::info!(%error, "cannot record the measured memory");
            }
        }
        sleep(pause).await;
    }
}
