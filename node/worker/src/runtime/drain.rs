//! Lets the calls of other services end before a frontend is stopped. They bypass the ingress, and
//! fleet cannot see the requests in them, so it waits until the callers close their connections.

use std::{collections::BTreeSet, time::Duration};

use fleet_container::sockets;
use fleet_model::port::Protocol;
use tokio::time::{sleep, timeout};

use super::Runtime;
use crate::launch::Launch;

/// The time in which the other nodes learn that the frontend is no longer a target.
const PROPAGATION_TIME: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

impl Runtime {
    /// Waits until the frontend has no incoming connection, for at most its drain time.
    pub(crate) async fn drain(&self, frontend: &Launch) {
        let assignment = &frontend.assignment;
        let directory = assignment
            .has_own_network()
            .then(|| self.containers.main_keeper_dir(assignment.id));
        let ports: BTreeSet<u16> = match &directory {
            Some(_) => self.listening_ports(frontend).await.unwrap_or_default(),
            None => frontend
                .extra_ports
                .iter()
                .filter(|(port, _)| port.protocol == Protocol::Tcp)
                .map(|(_, on_node)| *on_node)
                .chain(frontend.port)
                .collect(),
        };
        if ports.is_empty() {
            return;
        }
        let closed = async {
            sleep(PROPAGATION_TIME).await;
            while let Ok(true) = sockets::has_connections(directory.as_deref(), &ports).await {
                sleep(POLL_INTERVAL).await;
            }
        };
        let _ = timeout(assignment.drain, closed).await;
    }
}
