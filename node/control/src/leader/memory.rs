//! The leader's task that commits the measured memory of nodes and services.

use std::time::Duration;

use tokio::time::sleep;

use crate::context::{Context, periodic::paced};

const INTERVAL: Duration = Duration::from_secs(1);

pub(crate) async fn run(context: &Context) {
    loop {
        let (state, reports) = (context.local_state(), context.observations.memory());
        let (commands, pause) = paced(INTERVAL, move || reports.plan(&state, context.now()));
        for command in commands {
            if let Err(error) = context.propose(&command).await {
                tracing::info!(%error, "cannot record the measured memory");
            }
        }
        sleep(pause).await;
    }
}
