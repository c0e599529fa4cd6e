//! Stores the latest status report of each agent and each control process.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, MutexGuard, PoisonError},
};

use fleet_local::clock::BootTime;
use fleet_model::{
    State,
    ids::NodeId,
    status::{self as model, Report, Source, problems::Tracker},
    time::Millis,
};
use tokio::sync::oneshot;

/// The reports that this node has received, and its own.
#[derive(Default)]
pub(crate) struct Monitor {
    reports: Mutex<model::Monitor>,
    tracker: Mutex<Tracker>,
    /// The CPU time of the periodic evaluations of the list of problems.
    pub(crate) tracker_micros: std::sync::atomic::AtomicU64,
    /// Notified after each quorum read that fails, once they have failed for some seconds.
    pub(crate) quorum_lost: tokio::sync::Notify,
    pub(crate) gateways: super::gateways::Gateways,
    /// The agents that are asked to restart in the response to their next report.
    restarts: Mutex<BTreeMap<NodeId, oneshot::Sender<()>>>,
}

impl Monitor {
    pub(crate) fn tracker(&self) -> MutexGuard<'_, Tracker> {
        self.tracker.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The latest report of a process; `None` if it has sent none in the last 10 s.
    pub(crate) fn report(&self, node: NodeId, source: Source) -> Option<Report> {
        self.lock().report(node, source, now())
    }

    /// When the latest report of a node's agent arrived, on the clock of [`now`].
    pub(crate) fn last_agent_report(&self, node: NodeId) -> Option<Millis> {
        self.lock().received(node, Source::Agent)
    }

    /// The disks that the agents report.
    pub(crate) fn disks(&self, state: &State) -> BTreeMap<NodeId, model::Disk> {
        self.lock()
            .disks(now())
            .filter(|(node, _)| state.nodes.contains_key(node))
            .collect()
    }

    /// The nodes whose agents report a full disk.
    pub(crate) fn full_disks(&self, state: &State) -> BTreeSet<NodeId> {
        self.lock()
            .disks(now())
            .filter(|(node, disk)| disk.is_full() && state.nodes.contains_key(node))
            .map(|(node, _)| node)
            .collect()
    }

    /// Asks an agent to restart. The returned receiver completes when the request has been sent to
    /// the agent. Dropping the receiver before then cancels the request.
    pub(crate) fn request_restart(&self, node: NodeId) -> oneshot::Receiver<()> {
        let (sent, receiver) = oneshot::channel();
        let mut restarts = self.restarts.lock().unwrap_or_else(PoisonError::into_inner);
        restarts.insert(node, sent);
        receiver
    }

    /// Returns whether a restart of an agent is requested, and marks the request as sent.
    pub(crate) fn take_restart(&self, node: NodeId) -> bool {
        let mut restarts = self.restarts.lock().unwrap_or_else(PoisonError::into_inner);
        restarts
            .remove(&node)
            .is_some_and(|sent| sent.send(()).is_ok())
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, model::Monitor> {
        self.reports.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the time since this machine booted.
pub(crate) fn now() -> Millis {
    Millis(BootTime::now().0)
}
