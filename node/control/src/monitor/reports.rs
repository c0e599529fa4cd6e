//! Stores the latest status report of each process in the cluster.

use std::{
    collections::BTreeSet,
    sync::{Mutex, MutexGuard, PoisonError},
};

use fleet_local::clock::BootTime;
use fleet_model::{
    State,
    ids::NodeId,
    status::{self as model, Report, Source},
    time::Millis,
};

/// The reports that this node has received, and its own.
#[derive(Default)]
pub(crate) struct Monitor(Mutex<model::Monitor>);

impl Monitor {
    /// The latest report of a process; `None` if it is not connected.
    pub(crate) fn report(&self, node: NodeId, source: Source) -> Option<Report> {
        self.lock().report(node, source, now())
    }

    /// The nodes whose agents report a full disk.
    pub(crate) fn full_disks(&self, state: &State) -> BTreeSet<NodeId> {
        let disk = |node| self.report(node, Source::Agent)?.disk;
        let nodes = state.nodes.keys().copied();
        nodes
            .filter(|node| disk(*node).is_some_and(model::Disk::is_full))
            .collect()
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, model::Monitor> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) fn now() -> Millis {
    Millis(BootTime::now().0)
}
