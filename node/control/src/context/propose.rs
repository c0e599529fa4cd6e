//! Proposes commands to Raft.

use std::time::Duration;

use fleet_model::{Command, ids::RequestId, team::audit};

use crate::{
    context::{CommandOutcome, Context, migration},
    errors::CommandError,
};

/// How long a follower waits to apply a command that it has proposed.
const APPLY_TIMEOUT: Duration = Duration::from_secs(1);

impl Context {
    /// Commits a node's command. A retry with the same `request` returns the first result.
    pub(crate) async fn submit(
        &self,
        request: &RequestId,
        actor: &str,
        command: &Command,
    ) -> Result<CommandOutcome, CommandError> {
        self.propose_as(Some(request), actor, None, command).await
    }

    /// Commits a command that the cluster itself issues.
    pub(crate) async fn propose(&self, command: &Command) -> Result<CommandOutcome, CommandError> {
        let outcome = self.propose_as(None, "fleet", None, command).await?;
        // Wait until this node has applied the command, because callers continue from the local
        // state, which lags on a follower. The command has taken effect even if this wait fails.
        self.has_applied(outcome.index).await;
        Ok(outcome)
    }

    /// Waits briefly for this node to apply an entry.
    pub(crate) async fn has_applied(&self, index: u64) -> bool {
        self.consensus
            .wait_applied(index, APPLY_TIMEOUT)
            .await
            .is_ok()
    }

    pub(crate) async fn propose_as(
        &self,
        request: Option<&RequestId>,
        actor: &str,
        audit: Option<audit::Record>,
        command: &Command,
    ) -> Result<CommandOutcome, CommandError> {
        migration::run(self).await?;
        self.propose_unchecked(request, actor, audit, command).await
    }
}
