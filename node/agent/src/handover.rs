//! The waits of `fleetd stop` for the rest of the cluster. The leader learns of the shutdown from the
//! worker's heartbeats, and decides what moves (`fleet_model::plan::shutdowns`).

use std::time::Duration;

use fleet_local::config::{Node, Peers};
use fleet_model::cluster::shutdown::HANDOVER_DEADLINE;
use fleet_proto::internal::ShutdownRequest;
use futures::future::select_ok;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status};

use super::leave::membership_client;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Long enough for an election. Without a quorum, nothing can be handed over.
const LEADER_TIMEOUT: Duration = Duration::from_secs(6);

/// Waits until other nodes have taken what they can. The agent must still run, because it knows
/// what the mirrors lack.
pub(super) async fn hand_over(node: &Node) {
    if let Err(reason) = wait(node, ShutdownRequest { has_stopped: false }).await {
        tracing::warn!("stopping without a complete handover: {reason}");
    }
}

/// Waits until no other node that is shutting down needs this one for a quorum.
pub(super) async fn keep_quorum(node: &Node) {
    if let Err(reason) = wait(node, ShutdownRequest { has_stopped: true }).await {
        tracing::info!("not waiting for other nodes: {reason}");
    }
}

async fn wait(node: &Node, request: ShutdownRequest) -> Result<(), String> {
    let (start, mut awaited) = (Instant::now(), String::new());
    while start.elapsed() < Duration::from(HANDOVER_DEADLINE) {
        let pending = pending(node, request).await?;
        if pending.is_empty() {
            return Ok(());
        }
        if pending != awaited {
            tracing::info!("waiting for {pending}");
            awaited = pending;
        }
        sleep(POLL_INTERVAL).await;
    }
    Err(format!(
        "still waiting for {awaited} after {HANDOVER_DEADLINE}"
    ))
}

/// Asks all control nodes at once, because some may be off already.
async fn pending(node: &Node, request: ShutdownRequest) -> Result<String, String> {
    let addresses = Peers::read(&node.paths()).control;
    let ask = async |address| {
        loop {
            let call = async {
                membership_client(node, address)
                    .await?
                    .shutdown(request)
                    .await
            };
            match call.await {
                Err(status) if status.code() != Code::PermissionDenied => {
                    sleep(POLL_INTERVAL).await
                }
                response => return Ok::<_, Status>(response?.into_inner().pending),
            }
        }
    };
    if addresses.is_empty() {
        return Err("no control node is known".to_owned());
    }
    let first = select_ok(addresses.iter().map(|it| Box::pin(ask(it))));
    match timeout(LEADER_TIMEOUT, first).await {
        Ok(Ok((pending, _))) => Ok(pending),
        Ok(Err(status)) => Err(status.message().to_owned()),
        Err(_) => Err("no leader with a quorum has confirmed the shutdown".to_owned()),
    }
}
