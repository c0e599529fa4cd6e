//! Forwards calls to the leader, for data that only the leader has.

use std::{error::Error as _, time::Duration};

use fleet_trust::ExpectedPeer;
use tonic::{
    Status,
    transport::{Channel, Endpoint},
};

use crate::{context::Context, errors::no_quorum};

/// Connects to the leader. Returns `None` if this node is the leader.
pub(crate) async fn leader(context: &Context) -> Result<Option<Channel>, Status> {
    let leadership = context.consensus.leadership().borrow().clone();
    if leadership.is_self {
        return Ok(None);
    }
    let Some(peer) = leadership.leader else {
        return Err(no_quorum("the cluster has no leader at the moment"));
    };
    let expected = ExpectedPeer::Node(peer.id);
    connect(context, &peer.address, expected).await.map(Some)
}

/// Converts the error of a forwarded call. The leader's own errors are unchanged. A broken
/// connection becomes UNAVAILABLE, so that the client retries.
pub(crate) fn relayed(status: Status) -> Status {
    match status.source().is_some() || status.message().contains("h2 protocol error") {
        true => lost(),
        false => status,
    }
}

pub(crate) fn lost() -> Status {
    no_quorum("the connection to the leader was lost; try again")
}

/// Connects to the control process at `address`.
pub(crate) async fn connect(
    context: &Context,
    address: &str,
    expected: ExpectedPeer,
) -> Result<Channel, Status> {
    let endpoint = Endpoint::from_shared(format!("https://{address}"))
        .map_err(|error| Status::internal(format!("{address} is not a valid address: {error}")))?
        .connect_timeout(Duration::from_secs(1))
        .tcp_nodelay(true)
        .http2_keep_alive_interval(Duration::from_secs(2))
        .keep_alive_timeout(Duration::from_secs(2))
        .keep_alive_while_idle(true);
    let channel = context.node.trust.connect(&endpoint, expected).await;
    channel.map_err(|error| no_quorum(&format!("failed connecting to {address}: {error}")))
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

    #[test]
    fn a_broken_connection_becomes_unavailable() {
        let lost = std::io::Error::from(std::io::ErrorKind::ConnectionReset);
        let relayed_code = |status: Status| relayed(status).code();
        assert_eq!(
            relayed_code(Status::from_error(Box::new(lost))),
            Code::Unavailable
        );
        assert_eq!(
            relayed_code(Status::not_found("there is no app")),
            Code::NotFound
        );
    }
}
