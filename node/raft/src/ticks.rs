//! Stops the timer for heartbeats on a leader without other members. It has none to send, but
//! openraft would still wake its thread for each.

use openraft::{ServerState, async_runtime::watch::WatchReceiver};

use super::applier::Raft;

/// Starts a task that ends when consensus stops.
pub(super) fn stop_while_alone(raft: Raft) {
    let mut metrics = raft.server_metrics();
    tokio::spawn(async move {
        loop {
            let is_alone = {
                let latest = metrics.borrow_watched();
                let members = latest.membership_config.membership().nodes().count();
                latest.state == ServerState::Leader && members == 1
            };
            raft.runtime_config().tick(!is_alone);
            if metrics.changed().await.is_err() {
                return;
            }
        }
    });
}
