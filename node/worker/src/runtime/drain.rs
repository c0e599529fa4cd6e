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
        let extra = frontend.extra_ports.iter();
        let extra = extra.filter(|(port, _)| port.protocol == Protocol::Tcp);
        let ports: BTreeSet<u16> = match &directory {
            Some(directory) => {
                let listening = sockets::listening_ports(directory).await;
                let declared = extra
                    .map(|(port, _)| port.number)
                    .chain(assignment.manifest_port);
                declared.chain(listening.unwrap_or_default()).collect()
            }
            None => extra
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
