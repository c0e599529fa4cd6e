//! Wakes an environment for a session, and keeps it awake while the session is open.

use std::sync::Arc;

use fleet_model::{
    Command, State,
    app::environment::{Environment, WAKE_TIMEOUT},
    ids::{EnvironmentKey, FrontendId},
    rules::{permission::Need, sleep},
    team::Role,
};
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

use crate::{auth::call::Call, context::Context};

pub(crate) async fn for_session(
    context: &Context,
    call: &Call,
    key: &EnvironmentKey,
) -> Result<(), Status> {
    let state = context.local_state();
    let Some(sleep) = state
        .environments
        .get(key)
        .map(|it| &it.sleep)
        .filter(|it| it.is_asleep || it.is_waking(context.now()))
    else {
        return Ok(());
    };
    call.require(Need::All(Role::Developer, key.into()))?;
    if sleep.is_asleep {
        context.propose(&Command::Wake(key.clone())).await?;
    }
    let has_woken = |state: &State| {
        state
            .environments
            .get(key)
            .is_none_or(|it| sleep::has_woken(state, it))
    };
    // After a timeout, the caller reports which process does not run.
    let mut states = context.state.clone();
    tokio::select! {
        _ = tokio::time::timeout(WAKE_TIMEOUT.into(), states.wait_for(has_woken)) => {}
        // The start can take longer than the idle time.
        () = renew(context, |state| state.environments.get(key)) => {}
    }
    Ok(())
}

/// Returns a task that restarts the idle time until it is dropped, if the process could sleep.
pub(crate) fn keep_awake(
    context: &Arc<Context>,
    process: FrontendId,
) -> Option<AbortOnDropHandle<()>> {
    let context = context.clone();
    sleep::kept_awake_by(&context.local_state(), process)?;
    Some(AbortOnDropHandle::new(tokio::spawn(async move {
        renew(&context, |state| sleep::kept_awake_by(state, process)).await;
    })))
}

async fn renew(context: &Context, find: impl Fn(&State) -> Option<&Environment>) {
    while let Some(environment) = { find(&context.local_state()).cloned() } {
        let pause = sleep::renewal_interval(&environment);
        if context.now().since(environment.sleep.since) >= pause {
            let _ = context.propose(&Command::Wake(environment.key)).await;
        }
        tokio::time::sleep(pause.into()).await;
    }
}
