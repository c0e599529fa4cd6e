//! Whether this version can replace the running one, node by node.

use std::time::Duration;

use fleet_local::{config::Node, leader};
use fleet_model::cluster::format::FormatLevel;
use fleet_proto::v1::{ClusterStatusRequest, ClusterStatusResponse, cluster_client::ClusterClient};
use tokio::time::timeout;

/// Well below the 30 s that the running agent gives `fleetd check`.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Asks this node's control process for the format level. Without a response the upgrade is
/// allowed, because it may be what repairs the node.
///
/// # Errors
/// If other control nodes would run an older version at level 1. Their state hash covers the
/// wording of 0.1.0, so one that received a Raft snapshot of this version would count as diverged.
pub async fn check_format_level(node: &Node) -> anyhow::Result<()> {
    let Ok(Some(status)) = timeout(TIMEOUT, status(node)).await else {
        return Ok(());
    };
    anyhow::ensure!(
        FormatLevel::reported(status.format_level) >= FormatLevel::V2
            || FormatLevel::reported(status.supported_format_level) >= FormatLevel::V3
            || status.members.len() < 2,
        "the cluster is at format level 1, and a rolling upgrade to this version needs level 2. \
         While all control nodes run fleet 0.2.0, raise it: fleet cluster upgrade --finish"
    );
    Ok(())
}

async fn status(node: &Node) -> Option<ClusterStatusResponse> {
    let address = node.settings.advertise.to_string();
    let channel = leader::connect(&node.trust, &address, TIMEOUT).await.ok()?;
    let mut client = ClusterClient::new(channel);
    Some(
        client
            .status(ClusterStatusRequest {})
            .await
            .ok()?
            .into_inner(),
    )
}
