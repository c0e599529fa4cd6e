//! `fleet cluster upgrade --finish`. It does not install or restart any part of a node.

use std::time::Duration;

use fleet_model::{
    Command,
    cluster::{format::FormatLevel, network::Privacy},
    command::Code,
    status::network::check_ready,
};
use fleet_proto::v1::UpgradeClusterResponse;
use tokio::time::{Instant, sleep};
use tonic::Status;

use crate::{
    context::{Context, format},
    errors::rejected,
};

/// The time for the probes of a node that has just been upgraded.
const PROBES_TIMEOUT: Duration = Duration::from_secs(8);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Raises the format level and makes the cluster private. Neither can be undone, so both are
/// checked first.
pub(super) async fn finish(
    context: &Context,
    actor: &str,
) -> Result<UpgradeClusterResponse, Status> {
    let state = context.quorum_read().await?;
    let raise = format::prepare_raise(context, &state, FormatLevel::LATEST).await?;
    let deadline = Instant::now() + PROBES_TIMEOUT;
    while !state.is_private()
        && let Err(refusal) =
            check_ready(&context.local_state(), &context.monitor.gateways.reports())
    {
        if refusal.code != Code::NotReady || Instant::now() > deadline {
            return Err(rejected(refusal));
        }
        sleep(POLL_INTERVAL).await;
    }
    for command in raise
        .into_iter()
        .chain((!state.is_private()).then_some(Command::MakePrivate))
    {
        context
            .propose_unchecked(None, actor, None, &command)
            .await?;
    }
    let mut notes = Vec::new();
    if context.quorum_read().await?.privacy() == Privacy::Closing {
        notes.push(
            "plain processes that use a resource restart once, and the ports of frontends close \
             after that; `fleet cluster status` shows it",
        );
    }
    if state.format < FormatLevel::V3 {
        notes.push("the log is now encrypted, and a control node cannot start without its trust/cluster-key; earlier backups stay readable");
    }
    if !state.is_private() && !state.frontends.is_empty() {
        notes.push(
            "containers from before the upgrade get no new names or ports, and their open \
             connections stay unencrypted, until the next deploy or `fleet restart`",
        );
        notes.push("from then on, they reach a cloud's metadata service only on nodes with allow_link_local");
    }
    Ok(UpgradeClusterResponse {
        format_level: FormatLevel::LATEST.0,
        notes: notes.into_iter().map(Into::into).collect(),
    })
}
