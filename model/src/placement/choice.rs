//! The loop that chooses a node for a frontend, job, resource, build or moved volume.

use std::{borrow::Cow, cmp::Reverse, collections::BTreeMap};

use super::{
    FILTERS, Placer,
    capacity::{Fit, UNKNOWN_BYTES},
};
use crate::{cluster::node::Node, ids::NodeId, manifest::Compute, rules::report::Refusal};

/// Why a node is rejected, as the end of a sentence that starts with "N nodes".
pub(crate) type Why = Cow<'static, str>;

/// Returns the node with the lowest `rank` among those without a `refusal`. The id breaks ties, so
/// that every leader makes the same choice.
///
/// # Errors
/// How many nodes were rejected for each reason, the most frequent first.
pub(crate) fn choose<'a, Rank: Ord>(
    nodes: impl IntoIterator<Item = &'a Node>,
    refusal: impl Fn(&Node) -> Option<Why>,
    rank: impl Fn(&Node) -> Rank,
) -> Result<&'a Node, Vec<Refusal>> {
    let mut nodes = Vec::from_iter(nodes);
    nodes.sort_by_cached_key(|node| (rank(node), node.id));
    let mut reasons = Vec::new();
    for node in nodes {
        match refusal(node) {
            Some(why) => reasons.push(why),
            None => return Ok(node),
        }
    }
    Err(count(reasons))
}

pub(super) fn count(reasons: Vec<Why>) -> Vec<Refusal> {
    let mut counts = BTreeMap::new();
    for why in reasons {
        *counts.entry(why).or_insert(0) += 1;
    }
    let mut all = Vec::from_iter(
        counts
            .into_iter()
            .map(|(why, nodes)| Refusal { nodes, why }),
    );
    all.sort_by_key(|it| {
        (
            Reverse(it.nodes),
            FILTERS.iter().take_while(|(_, why)| *why != it.why).count(),
        )
    });
    all
}

/// What a new process takes from its node.
#[derive(Clone, Copy)]
pub(super) struct Demand {
    pub(super) compute: Compute,
    /// The memory that it is expected to use, if that is known.
    pub(super) memory_bytes: Option<u64>,
    /// The sum of the sizes of its volumes that are not on a node yet.
    pub(super) new_bytes: u64,
}

impl Placer<'_> {
    /// Chooses a node for a process, and counts it there.
    ///
    /// Disk space comes before `rank`. A lack of it excludes no node, because a volume also works
    /// without its size, and a process can start from a cached artefact.
    pub(super) fn assign<Rank: Ord>(
        &mut self,
        demand: Demand,
        refusal: impl Fn(&Node, Fit) -> Option<Why>,
        rank: impl Fn(&Self, &Node) -> Rank,
    ) -> Result<NodeId, Vec<Refusal>> {
        let refusal = |node: &Node| refusal(node, self.fits(node, demand.compute));
        let rank = |node: &Node| (self.disk_rank(node, demand), rank(self, node));
        let node = choose(self.nodes(), refusal, rank)?.id;
        self.reserve(node, demand);
        Ok(node)
    }

    /// Returns how much memory a node is expected to lack with another process.
    pub(super) fn shortage(&self, node: &Node, demand: Demand) -> u64 {
        let bytes = demand.memory_bytes.unwrap_or(UNKNOWN_BYTES);
        node.memory
            .map_or(0, |_| self.requested_on(node.id).shortage(node, bytes))
    }

    pub(super) fn disk_rank(&self, node: &Node, demand: Demand) -> (bool, bool) {
        (
            self.space.lacks(node, demand.new_bytes),
            self.full_disks.contains(&node.id),
        )
    }

    pub(super) fn reserve(&mut self, node: NodeId, demand: Demand) {
        if let Some(load) = self.position(node).map(|it| &mut self.loads[it]) {
            load.processes += 1;
            // If the sum matters, the choice of the node has computed it.
            if let Some(requested) = load.requested.get_mut() {
                requested.add_sized(demand.compute, demand.memory_bytes);
            }
        }
        self.space.take(node, demand.new_bytes);
    }

    /// Returns the number of frontends, jobs and resources on a node.
    pub(super) fn processes_on(&self, node: &Node) -> u32 {
        self.position(node.id)
            .map_or(0, |it| self.loads[it].processes)
    }
}
