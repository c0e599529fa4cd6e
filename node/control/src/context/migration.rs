//! Commits the [migration](fleet_model::command::migration) of data from an older release.

use std::{sync::Arc, time::Duration};

use fleet_model::{cluster::format::FormatLevel, command::migration::next_step};
use fleet_raft::{PROTOCOL_VERSION, ProposeError};

use crate::{context::Context, errors::CommandError};

const SNAPSHOT_RETRY: Duration = Duration::from_secs(5);

const _: () = assert!(
    PROTOCOL_VERSION == FormatLevel::LATEST.0 as u64,
    "a quorum must support the level to which it migrates"
);

/// Returns when the state of this node is current. Every quorum read and every proposal waits for
/// that. A step that two nodes propose takes effect once.
pub(super) async fn run(context: &Context) -> Result<(), CommandError> {
    loop {
        let Some(step) = next_step(&context.state.borrow()) else {
            return Ok(());
        };
        // Boxed so that this rare path does not enlarge the future of every proposal.
        let outcome = Box::pin(context.propose_unchecked(None, "fleet", None, &step)).await?;
        if !Box::pin(context.has_applied(outcome.index)).await {
            let reason = "this node is still migrating the data of an older version".to_owned();
            return Err(ProposeError::Unavailable { reason }.into());
        }
    }
}

/// Takes a Raft snapshot after the migration, so that no later start replays the older entries.
pub(crate) async fn take_snapshot(context: Arc<Context>) {
    let mut states = context.state.clone();
    let migrated = states.wait_for(|state| state.format == FormatLevel::LATEST);
    let Ok(since) = migrated.await.map(|state| state.format_since) else {
        return;
    };
    while context.consensus.snapshot_index() < Some(since) {
        context.consensus.trigger_snapshot().await;
        tokio::time::sleep(SNAPSHOT_RETRY).await;
    }
}
