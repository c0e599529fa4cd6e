//! The sessions and heartbeats of workers.

use fleet_model::{
    Time,
    cluster::node::{Node, SUSPECT_AFTER},
    ids::NodeId,
};

use super::ObservationStore;

/// Identifies one run of the agent on one machine.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Incarnation {
    /// The kernel's boot id.
    pub(crate) boot: String,
    /// A random number that the agent chooses when it starts.
    pub(crate) nonce: u64,
}

/// The error when two machines use the same node identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DuplicateNode {
    /// This duplicate has not been reported before.
    pub(crate) is_first_report: bool,
}

impl ObservationStore {
    /// Records a message of a worker. It wakes the planner only if the worker was unresponsive
    /// before.
    pub(crate) fn record_worker_message(&self, node: NodeId, now: Time) {
        if self.lock().data.record_worker_message(node, now) {
            self.changed.notify_one();
        }
    }

    pub(crate) fn record_shutdown(&self, node: &Node, is_shutting_down: bool) {
        if self.lock().data.record_shutdown(node, is_shutting_down) {
            self.changed.notify_one();
        }
    }

    pub(crate) fn has_recent_heartbeat(&self, node: NodeId, now: Time) -> bool {
        self.lock().data.has_recent_heartbeat(node, now)
    }

    /// Registers a worker session. It is rejected as a duplicate if another incarnation of the node
    /// has a session that is open and responsive. An unresponsive session does not count, because
    /// it has lost its connection. Neither does a closed one, because its agent was restarted.
    pub(crate) fn worker_opened(
        &self,
        node: NodeId,
        incarnation: &Incarnation,
        now: Time,
    ) -> Result<(), DuplicateNode> {
        let mut reports = self.lock();
        let last = reports.data.workers.get(&node).copied();
        // After `restart`, an open session has no heartbeat yet, so count from the restart.
        let alive = now.since(last.unwrap_or(reports.data.since)) < SUSPECT_AFTER;
        let other = reports.workers.get(&node);
        if alive && other.is_some_and(|other| other != incarnation) {
            let is_first_report = reports.duplicates.insert((node, incarnation.clone()));
            return Err(DuplicateNode { is_first_report });
        }
        reports.workers.insert(node, incarnation.clone());
        Ok(())
    }

    pub(crate) fn worker_closed(&self, node: NodeId, incarnation: &Incarnation) {
        let mut reports = self.lock();
        if reports.workers.get(&node) == Some(incarnation) {
            reports.workers.remove(&node);
        }
    }
}
