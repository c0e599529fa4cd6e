//! Health checks of control processes.

use std::time::Duration;

use fleet_control::VOTER_SERVICE;
use fleet_local::{
    config::{Endpoint, Node},
    trust::Trust,
};
use fleet_trust::ExpectedPeer;
use tokio::time::{sleep, timeout};
use tonic::transport::Endpoint as Transport;
use tonic_health::pb::{
    HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient,
};

/// Long enough for an election, which takes a second, and for opening a large Raft log, which takes
/// several more.
const READY_TIMEOUT: Duration = Duration::from_secs(30);

/// Long enough for a busy node. A node that takes longer counts as down.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Waits for this node's control process, and returns whether it became ready in time. `fleet node
/// init` and `join` succeed either way, because their files are written and this process keeps
/// trying to start the control process.
pub(super) async fn wait_for_control(node: &Node) -> bool {
    let serving = async {
        while !is_serving(node).await {
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(READY_TIMEOUT, serving).await.is_ok()
}

/// Returns whether a control process of this cluster responds at `address`, even if it is not
/// ready.
pub(super) async fn responds(trust: &Trust, address: &Endpoint) -> bool {
    voter_status(trust, address).await.is_some()
}

/// Returns whether a control process responds and has an intact log.
pub(super) async fn can_vote(trust: &Trust, address: &Endpoint) -> bool {
    let status = voter_status(trust, address).await;
    status.is_some_and(|status| status != ServingStatus::NotServing)
}

async fn voter_status(trust: &Trust, address: &Endpoint) -> Option<ServingStatus> {
    let check = health(trust, address, ExpectedPeer::Control, VOTER_SERVICE);
    timeout(RESPONSE_TIMEOUT, check).await.ok()?
}

async fn is_serving(node: &Node) -> bool {
    let expected = ExpectedPeer::Node(node.identity.node_id);
    health(&node.trust, &node.settings.advertise, expected, "").await
        == Some(ServingStatus::Serving)
}

/// Calls the gRPC health service. It sends no client certificate, because an expired one would make
/// running nodes appear to be down.
async fn health(
    trust: &Trust,
    address: &Endpoint,
    expected: ExpectedPeer,
    service: &str,
) -> Option<ServingStatus> {
    let transport = Transport::from_shared(address.uri()).ok()?;
    let channel = trust.connect_anonymously(&transport, expected).await.ok()?;
    let request = HealthCheckRequest {
        service: service.to_owned(),
    };
    match HealthClient::new(channel).check(request).await {
        Ok(response) => Some(response.get_ref().status()),
        // A process that has just started may not have registered the service yet.
        Err(status) if status.code() == tonic::Code::NotFound => {
            Some(ServingStatus::ServiceUnknown)
        }
        Err(_) => None,
    }
}
