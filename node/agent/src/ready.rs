//! Waiting until the control process of this node answers.

use std::time::Duration;

use fleet_trust::ExpectedPeer;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::transport::Endpoint as Transport;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use fleet_control::VOTER_SERVICE;
use fleet_local::config::{Endpoint, Node};
use fleet_local::trust::Trust;

/// An election takes a second; opening a large log some more.
const WITHIN: Duration = Duration::from_secs(30);

/// For a node that lives, however busy it is: whoever takes longer counts as gone.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

const LOOK: Duration = Duration::from_millis(50);

/// Whether control became ready in time. Init and join succeed without: what they wrote stands,
/// and the agent goes on trying.
pub(super) async fn control(node: &Node) -> bool {
    let deadline = Instant::now() + WITHIN;
    while Instant::now() < deadline {
        if let Ok(true) = timeout_at(deadline, serves(node)).await {
            return true;
        }
        sleep(LOOK).await;
    }
    false
}

/// Whether a control process of this node's cluster answers at `address` at all, ready or not.
pub(super) async fn answers(trust: &Trust, address: &Endpoint) -> bool {
    voter_status(trust, address).await.is_some()
}

/// Whether it answers and has an intact log.
pub(super) async fn can_vote(trust: &Trust, address: &Endpoint) -> bool {
    let status = voter_status(trust, address).await;
    status.is_some_and(|status| status != ServingStatus::NotServing)
}

async fn voter_status(trust: &Trust, address: &Endpoint) -> Option<ServingStatus> {
    let asked = health(trust, address, ExpectedPeer::Control, VOTER_SERVICE);
    tokio::time::timeout(ANSWER_WITHIN, asked).await.ok()?
}

async fn serves(node: &Node) -> bool {
    let whom = ExpectedPeer::Node(node.identity.node_id);
    health(&node.trust, &node.settings.advertise, whom, "").await == Some(ServingStatus::Serving)
}

/// Sends no certificate: with an expired one, running nodes would appear to be down.
async fn health(
    trust: &Trust,
    address: &Endpoint,
    whom: ExpectedPeer,
    service: &str,
) -> Option<ServingStatus> {
    let transport = Transport::from_shared(address.uri()).ok()?;
    let channel = trust.connect_anonymously(&transport, whom).await.ok()?;
    let request = HealthCheckRequest {
        service: service.to_owned(),
    };
    match HealthClient::new(channel).check(request).await {
        Ok(answer) => Some(answer.get_ref().status()),
        // An older version does not know every service.
        Err(status) if status.code() == tonic::Code::NotFound => {
            Some(ServingStatus::ServiceUnknown)
        }
        Err(_) => None,
    }
}
