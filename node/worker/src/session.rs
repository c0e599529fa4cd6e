//! The worker's session with the leader: it receives orders and reports the status of frontends.
//!
//! The worker finds the leader among the known control nodes, sends its complete state, and
//! receives all its assignments followed by changes to them. A broken session is replaced by a new
//! one, and running frontends do not depend on it. Heartbeats are sent independently of orders, so
//! a worker with a slow disk is not declared lost.

mod connection;
mod heartbeats;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use fleet_proto::internal as wire;
use fleet_wire::Wire as _;
use tokio::sync::watch;

use self::connection::{SessionEnd, run_session};
use super::builds::Builds;
use super::reconcile::{Reconciler, View};
use super::report;
use super::volumes::Volumes;
use fleet_local::config::{Endpoint, Paths, Peers};
use fleet_local::leader::{Backoff, LeaderSearch};
use fleet_local::trust::Trust;

/// The properties of the node that a worker sends when it opens a session.
#[derive(Clone, Debug)]
pub(crate) struct NodeInfo {
    pub(crate) cluster_id: String,
    pub(crate) node_id: u64,
    pub(crate) boot_id: String,
    /// A random number that is chosen when the agent starts, so that the leader can distinguish a
    /// reconnect from a restart.
    pub(crate) nonce: u64,
    pub(crate) capabilities: watch::Receiver<Vec<wire::Capability>>,
    pub(crate) cpu_millicores: u32,
    pub(crate) memory_bytes: u64,
    /// The host at which this node's frontends are reached, without a port.
    pub(crate) host: String,
}

#[derive(Clone)]
pub(crate) struct Session {
    pub(crate) node: NodeInfo,
    pub(crate) reconciler: Reconciler,
    pub(crate) builds: Builds,
    pub(crate) volumes: Volumes,
    /// The latest usage sample.
    pub(crate) usage: watch::Receiver<wire::WorkerUsage>,
    pub(crate) trust: Trust,
    /// Locates the file with the addresses of control nodes.
    pub(crate) paths: Paths,
    /// Set while the cluster refuses this node, with the reason.
    pub(crate) refused: watch::Sender<Option<String>>,
    /// This node's control process, if it has one. It is contacted first.
    pub(crate) local_control: Option<Endpoint>,
    pub(crate) databases: watch::Receiver<crate::databases::Reports>,
}

impl Session {
    /// Keeps a session with the current leader until the future is dropped.
    pub(crate) async fn run(self) {
        let mut search = LeaderSearch::new(self.control_addresses());
        let mut backoff = Backoff::default();
        loop {
            let target = search.next_address();
            let end = match &target {
                Some(target) => run_session(&self, target, &mut backoff).await,
                None => SessionEnd::Failed("no control node is known".to_owned()),
            };
            search.replace(self.control_addresses());
            match (&end, &target) {
                (SessionEnd::Refused(reason), _) => {
                    drop(self.refused.send_replace(Some(reason.clone())))
                }
                // The leader has probably failed. Try another control node first: waiting for the
                // failed one could take so long that this worker is declared lost.
                (SessionEnd::Broken(_), Some(leader)) => search.continue_after(leader),
                _ => {}
            }
            let control = target.map(|target| target.to_string());
            match end {
                SessionEnd::Redirected(leader) => {
                    tracing::debug!(control, %leader, "redirected to the leader");
                    if search.follow(leader) {
                        continue;
                    }
                }
                SessionEnd::Refused(reason)
                | SessionEnd::Failed(reason)
                | SessionEnd::Broken(reason) => tracing::warn!(
                    control,
                    reason,
                    "not connected to the control plane; frontends keep running"
                ),
            }
            tokio::time::sleep(backoff.delay() + fleet_local::leader::spread(&self.trust)).await;
        }
    }

    fn control_addresses(&self) -> Vec<Endpoint> {
        Peers::read(&self.paths)
            .preferring(self.local_control.clone())
            .control
    }

    async fn hello(&self, view: &View) -> wire::WorkerReport {
        let directories = self.volumes.found.directories().await;
        report::message(wire::worker_report::Report::Hello(wire::WorkerHello {
            cluster_id: self.node.cluster_id.clone(),
            node_id: self.node.node_id,
            boot_id: self.node.boot_id.clone(),
            session_nonce: self.node.nonce,
            capabilities: self.node.capabilities.borrow().clone(),
            architecture: std::env::consts::ARCH.to_owned(),
            cpu_millicores: self.node.cpu_millicores,
            memory_bytes: self.node.memory_bytes,
            known: view
                .statuses
                .values()
                .map(|status| status.encode().into())
                .collect(),
            // The Raft term and index of the newest applied order. The worker rejects older orders.
            applied: Some(wire::Fence {
                term: view.applied.term,
                index: view.applied.index,
            }),
            advertise_host: self.node.host.clone(),
            version: fleet_local::version::get().to_owned(),
            directories,
        }))
    }
}

/// Returns the encoded statuses that differ between two views (snapshots of the worker's state).
/// Removed frontends are not reported, because the leader removed them first.
fn changed_statuses(sent: &View, now: &View) -> Vec<Bytes> {
    let sent: &BTreeMap<_, _> = &sent.statuses;
    let differs = |(id, status): &(&_, &Arc<_>)| sent.get(id) != Some(status);
    now.statuses
        .iter()
        .filter(differs)
        .map(|(_, status)| status.encode().into())
        .collect()
}
