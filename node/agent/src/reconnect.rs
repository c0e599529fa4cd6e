//! `fleet node reconnect`: adds addresses to the peers file, the stored list of control node
//! addresses, which all processes of the node read while they are not connected to the control
//! plane. A control node also tells them its own address.

use std::time::Duration;

use fleet_local::config::{Endpoint, Node, Peers};
use fleet_model::cluster::node::Role;
use fleet_proto::internal::{MemberAddresses, membership_client::MembershipClient};
use fleet_trust::ExpectedPeer;
use futures::future::join_all;
use tonic::{Status, transport::Endpoint as Transport};

use super::{progress::Progress, ready};

/// The other node first checks this node's new address and its old one, for up to 5 s each.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) async fn reconnect(
    node: &Node,
    addresses: &[String],
    progress: &Progress,
) -> Result<(), Status> {
    let addresses = addresses
        .iter()
        .map(|address| address.parse::<Endpoint>())
        .collect::<Result<Vec<_>, _>>()
        .map_err(|error| Status::invalid_argument(error.to_string()))?;
    let checks = addresses
        .iter()
        .map(|address| ready::responds(&node.trust, address));
    let responds = join_all(checks).await;
    for (address, responds) in addresses.iter().zip(&responds) {
        let result = match responds {
            true => "found a control node",
            false => "no control node of this cluster responds",
        };
        progress.report(&format!("{address}: {result}")).await;
    }
    if !responds.contains(&true) {
        return Err(Status::unavailable(
            "no control node was found; run `fleet node status` on a control node to see its address",
        ));
    }
    let paths = node.paths();
    let peers = Peers::read(&paths).preferring(addresses.iter().cloned());
    peers.write(&paths).map_err(|error| {
        Status::internal(format!(
            "could not write {}: {error}",
            paths.peers().display()
        ))
    })?;
    if !node.settings.roles.has(Role::Control) {
        return Ok(());
    }
    // With a quorum, the control process searches no more, and the cluster's list replaces the file.
    // A node that starts later would stay alone.
    let mut absent = Vec::new();
    for (address, responds) in addresses.iter().zip(responds) {
        if !responds {
            absent.push(address.to_string());
        } else if let Err(error) = announce(node, address).await {
            // Until there is a quorum, the control process repeats it, also with an expired certificate.
            tracing::warn!(%address, "could not announce this node's address: {error:#}");
        }
    }
    match absent.join(" ") {
        absent if absent.is_empty() => Ok(()),
        absent => Err(Status::unavailable(format!(
            "only some control nodes are connected; when the others run, use `fleet node reconnect {absent}`"
        ))),
    }
}

/// Tells a control node this node's address, from which it can learn the others.
async fn announce(node: &Node, to: &Endpoint) -> anyhow::Result<()> {
    let endpoint = Transport::from_shared(to.uri())?
        .connect_timeout(EXCHANGE_TIMEOUT)
        .timeout(EXCHANGE_TIMEOUT);
    let channel = node.trust.connect(&endpoint, ExpectedPeer::Control).await?;
    let own = (node.identity.node_id, node.settings.advertise.to_string());
    let addresses = MemberAddresses {
        addresses: [own].into(),
    };
    let mut client = MembershipClient::new(channel);
    Ok(client.exchange_addresses(addresses).await.map(drop)?)
}
