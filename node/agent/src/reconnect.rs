//! `fleet node reconnect`: adds addresses to the peers file, the stored list of control node
//! addresses, which all processes of the node read while they are not connected to the control
//! plane.

use fleet_local::config::{Endpoint, Node, Peers};
use futures::future::join_all;
use tonic::Status;

use super::{progress::Progress, ready};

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
    let peers = Peers::read(&paths).preferring(addresses);
    peers.write(&paths).map_err(|error| {
        Status::internal(format!(
            "could not write {}: {error}",
            paths.peers().display()
        ))
    })
}
