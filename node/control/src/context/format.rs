//! Raises the cluster's format level, and then prevents nodes that run older versions of fleet from
//! replicating the log.

use std::{sync::Arc, time::Duration};

use fleet_model::{
    Command, Entry, State,
    cluster::format::FormatLevel,
    cluster::node::{Node, Role},
    command::format,
    ids::NodeId,
};
use fleet_proto::v1::{ClusterStatusRequest, cluster_client::ClusterClient};
use fleet_raft::{PROTOCOL_VERSIONS, ProposeError};
use fleet_trust::ExpectedPeer;
use futures::future::join_all;
use tokio::time::{sleep, timeout};

use crate::{
    context::{Context, forward},
    errors::CommandError,
};

const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
const SNAPSHOT_RETRY: Duration = Duration::from_secs(5);

const _: () = assert!(
    *PROTOCOL_VERSIONS.end() == FormatLevel::LATEST.0 as u64,
    "the format level is sent as the Raft protocol version"
);

/// Raises the level to the one that `command` needs. `actor` is the user or node that issued it.
pub(crate) async fn raise_for(
    context: &Context,
    actor: &str,
    command: &Command,
) -> Result<(), CommandError> {
    let state = context.quorum_read().await.map_err(|error| {
        let reason = error.to_string();
        ProposeError::Unavailable { reason }
    })?;
    let level = command.format_level();
    if state.format_level() < level {
        // Try the command on a copy of the state first. Raising the level cannot be undone, so a
        // command that would be rejected must not cause it.
        let mut trial = state.clone();
        trial.format = level;
        trial.apply(Entry {
            index: state.index + 1,
            time: context.now(),
            request: None,
            actor: actor.into(),
            command: command.clone(),
        })?;
    }
    raise(context, &state, actor, level).await
}

pub(crate) async fn raise(
    context: &Context,
    state: &State,
    actor: &str,
    level: FormatLevel,
) -> Result<(), CommandError> {
    if let Some(command) = prepare_raise(context, state, level).await? {
        context
            .propose_unchecked(None, actor, None, &command)
            .await?;
    }
    Ok(())
}

/// Returns the command that raises the level, if that is needed and every control node supports it.
/// The nodes are asked now because any of them may have been downgraded since its last report.
pub(crate) async fn prepare_raise(
    context: &Context,
    state: &State,
    level: FormatLevel,
) -> Result<Option<Command>, CommandError> {
    if state.format_level() >= level {
        return Ok(None);
    }
    let mut calls = Vec::new();
    for node in state.nodes_with(Role::Control) {
        calls.push(supported_level(context, node));
    }
    let supported = join_all(calls).await.into_iter().flatten().collect();
    Ok(Some(format::raise(state, level, &supported)?))
}

async fn supported_level(context: &Context, node: &Node) -> Option<(NodeId, FormatLevel)> {
    if node.id == context.id() {
        return Some((node.id, FormatLevel::LATEST));
    }
    // Prefer Raft's address. The replicated state records a changed address only from level 2 on,
    // so it may still have the old one.
    let addresses = context.consensus.addresses();
    let address = addresses.get(&node.id.0).unwrap_or(&node.address);
    let call = async {
        let channel = forward::connect(context, address, ExpectedPeer::Node(node.id.0)).await?;
        ClusterClient::new(channel)
            .status(ClusterStatusRequest::default())
            .await
    };
    let status = timeout(STATUS_TIMEOUT, call).await.ok()?.ok()?.into_inner();
    Some((
        node.id,
        FormatLevel::reported(status.supported_format_level),
    ))
}

/// After the level is raised, raises the Raft protocol version and takes a snapshot. An older version
/// refuses both, so it can then neither receive nor replay entries of that level.
pub(crate) async fn exclude_older_versions(context: Arc<Context>) {
    let consensus = &context.consensus;
    let mut states = context.state.clone();
    let mut level = FormatLevel::V1;
    while level < FormatLevel::LATEST {
        let raised = states.wait_for(|state| state.format > level);
        let Ok((next, since)) = raised.await.map(|state| (state.format, state.format_since)) else {
            return;
        };
        level = next;
        consensus.set_protocol_version(level.0.into());
        while consensus.snapshot_index() < Some(since) {
            consensus.trigger_snapshot().await;
            sleep(SNAPSHOT_RETRY).await;
        }
    }
}
