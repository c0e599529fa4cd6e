//! Looks for SQL servers that an administrative statement has damaged, and that still pass their check.

use std::{sync::Arc, time::Duration};

use fleet_model::{
    Command,
    command::ResourceCommand,
    data::resource::{Damage, Resource},
    ids::FrontendId,
};
use futures::{StreamExt as _, stream};
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};
use tokio_stream::wrappers::ReceiverStream;

use crate::Context;
use crate::workers::tool;

/// The pause between two rounds. A round examines one server at a time.
const INTERVAL: Duration = Duration::from_secs(30);
const TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) async fn run(context: &Arc<Context>) {
    loop {
        sleep(INTERVAL).await;
        let state = context.local_state();
        let all = state.resources.values();
        for resource in all.filter(|it| !it.temporary) {
            let found = timeout(TIMEOUT, Box::pin(inspect(context, resource))).await;
            if let Ok(Some((process, damage))) = found
                && damage != resource.damage
            {
                let command = ResourceCommand::Inspected { process, damage };
                // The next round repeats it.
                drop(
                    context
                        .propose(&Command::Resource(resource.key.clone(), command))
                        .await,
                );
            }
        }
    }
}

async fn inspect(context: &Arc<Context>, resource: &Resource) -> Option<(FrontendId, Damage)> {
    let (argv, process) = (
        resource.definition.engine()?.inspection()?,
        resource.healthy_process()?.id,
    );
    let (stdout, chunks) = mpsc::channel(1);
    let run = tool::run(context, process, argv, stream::empty(), Some(stdout));
    let (result, output) =
        tokio::join!(run, ReceiverStream::new(chunks).take(2).collect::<Vec<_>>());
    result.ok()?;
    let output = output.concat();
    let has = |word: &str| {
        output
            .split(u8::is_ascii_whitespace)
            .any(|it| it == word.as_bytes())
    };
    let damage = Damage {
        refuses_login: has("login"),
        lacks_settings: has("settings"),
    };
    Some((process, damage))
}
