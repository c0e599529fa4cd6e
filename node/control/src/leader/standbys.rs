//! Gives each new standby of MariaDB the files of its primary. Unlike one of PostgreSQL, it cannot fetch
//! them over the protocol of the database.

use std::{sync::Arc, time::Duration};

use fleet_local::duties::PerKey;
use fleet_model::data::resource::{
    Resource,
    engine::{Engine, StandbyTool},
    replication::FirstCopy,
};
use futures::stream;
use tokio::time::sleep;

use crate::context::Context;
use crate::workers::tool;

const RETRY_DELAY: Duration = Duration::from_secs(1);

pub(crate) async fn run(context: &Arc<Context>) {
    let mut tasks = PerKey::new(&context.alarms, "copies for standbys");
    loop {
        let state = context.local_state();
        // A primary that reports in the current epoch has the account of the standby.
        let wanted = |it: &Resource| {
            let copy = it.first_copy(&state)?;
            Some((copy, context.observations.primary_responds(it)))
        };
        let wanted = Vec::from_iter(state.resources.values().filter_map(wanted));
        tasks.retain(|key| wanted.iter().any(|(it, _)| it == key));
        for (it, _) in wanted.into_iter().filter(|(_, can_begin)| *can_begin) {
            tasks.ensure(it.clone(), || copy(context.clone(), it));
        }
        tokio::select! {
            () = sleep(RETRY_DELAY) => {}
            () = tasks.ended() => sleep(RETRY_DELAY).await,
        }
    }
}

/// After a failed copy, the standby exits with the reason. So it is reported and repeated like any
/// failed start.
async fn copy(context: Arc<Context>, it: FirstCopy) {
    let argv = Engine::standby_tool;
    let at_standby = |argv| Box::pin(tool::run(&context, it.to, argv, stream::empty(), None));
    if at_standby(argv(StandbyTool::BeginCopy)).await.is_err() {
        return;
    }
    let from = (it.from, argv(StandbyTool::SendCopy(&it.account)));
    let to = (it.to, argv(StandbyTool::ReceiveCopy));
    let failure = Box::pin(tool::pipe(&context, from, to)).await.err();
    let failure = failure.map(|it| it.to_string()).unwrap_or_default();
    if let Err(error) = at_standby(argv(StandbyTool::EndCopy(&failure))).await {
        tracing::info!(process = %it.to, %error, "cannot end the copy for a standby");
    }
}
