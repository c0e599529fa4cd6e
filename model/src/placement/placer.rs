//! The load of each node, which grows with the placements of one plan.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
};

use fleet_storage::Disk;

use super::{capacity::Requested, sizes::Space};
use crate::{
    State, Time,
    cluster::node::Node,
    ids::{LoadedKey, NodeId, ServiceName},
};

/// Counts what runs on each node, including the placements that this `Placer` has made.
#[derive(Debug)]
pub struct Placer<'a> {
    pub(super) state: &'a State,
    pub(super) now: Time,
    /// In id order.
    pub(super) loads: Vec<Load<'a>>,
    /// The positions in `loads` of the nodes of each zone.
    pub(super) zones: OnceCell<BTreeMap<Option<&'a str>, Vec<usize>>>,
    pub(super) full_disks: BTreeSet<NodeId>,
    /// The nodes whose room is promised to a frontend of a higher rank.
    pub(super) excluded: BTreeSet<NodeId>,
    pub(super) space: Space,
    /// The placements that this `Placer` has made.
    pub(super) placed: BTreeMap<(LoadedKey, ServiceName), Vec<NodeId>>,
    pub(super) may_overcommit: bool,
    /// Whether the frontends of other environments count as absent.
    pub(super) counts_only_production: bool,
}

/// What a node runs.
#[derive(Debug)]
pub(super) struct Load<'a> {
    /// A copy, so that a search reads only this array.
    id: NodeId,
    pub(super) node: &'a Node,
    /// Frontends, jobs and resources.
    pub(super) processes: u32,
    /// Computed when the node is first considered for a process with requests.
    pub(super) requested: OnceCell<Requested>,
}

impl<'a> Placer<'a> {
    #[must_use]
    pub fn of(state: &'a State, now: Time) -> Self {
        let mut counts = state.frontends_per_node();
        let of_jobs = state.jobs.active().filter_map(|job| job.node);
        for node in of_jobs.chain(state.resource_processes().map(|(_, it)| it.node)) {
            *counts.entry(node).or_default() += 1;
        }
        let load = |node: &'a Node| Load {
            id: node.id,
            node,
            processes: counts.get(&node.id).copied().unwrap_or(0),
            requested: OnceCell::new(),
        };
        Self {
            state,
            now,
            loads: state.nodes.values().map(load).collect(),
            zones: OnceCell::new(),
            full_disks: BTreeSet::new(),
            excluded: BTreeSet::new(),
            space: Space::default(),
            placed: BTreeMap::new(),
            may_overcommit: false,
            counts_only_production: false,
        }
    }

    /// Leaves a node out, also from the refusals.
    pub(super) fn without(mut self, node: NodeId) -> Self {
        if let Some(position) = self.position(node) {
            self.loads.remove(position);
            self.zones.take();
        }
        self
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = &'a Node> {
        self.loads.iter().map(|it| it.node)
    }

    pub(super) fn position(&self, node: NodeId) -> Option<usize> {
        self.loads.binary_search_by_key(&node, |it| it.id).ok()
    }

    /// Lets a service that [is down](super::is_down) start on the node with its data. Checks and predictions do
    /// not count on that.
    pub(crate) fn overcommitting(mut self) -> Self {
        self.may_overcommit = true;
        self
    }

    /// For predictions about production, which can take the room of the other environments.
    pub(crate) fn for_production(mut self) -> Self {
        self.counts_only_production = true;
        self
    }

    /// Places nothing more on a node.
    pub(crate) fn exclude(&mut self, node: NodeId) {
        self.excluded.insert(node);
    }

    /// Prefers nodes that can reserve the size of a new volume, and makes `full` the last choice.
    pub(crate) fn with_disks(
        mut self,
        disks: &BTreeMap<NodeId, Disk>,
        full: &BTreeSet<NodeId>,
    ) -> Self {
        self.full_disks.clone_from(full);
        self.space = Space::of(self.state, disks);
        self
    }
}
