//! Computes the spare room of nodes.

use super::{
    Placer, admits_with,
    capacity::{self, Fit, Requested},
    mirrors,
};
use crate::{
    cluster::node::Node,
    ids::{LoadedKey, NodeId, ServiceName},
    manifest::Compute,
    process::frontend::Frontend,
};

/// A service, and the number of frontends that it lacks.
pub(crate) type Missing<'a> = ((&'a LoadedKey, &'a ServiceName), usize);

impl Placer<'_> {
    pub(super) fn fits(&self, node: &Node, request: Compute) -> Fit {
        if request == Compute::default() {
            return Fit::ALL;
        }
        self.requested_on(node.id).has_capacity(node, request)
    }

    pub(super) fn requested_on(&self, node: NodeId) -> Requested {
        let is_production = |it: &Frontend| self.state.is_production(&it.loaded.environment);
        let sum = || {
            let mut sum = match self.counts_only_production {
                true => Requested::counting(self.state, node, is_production),
                false => Requested::on(self.state, node),
            };
            // Frontends without data are replaced first, but only they can run elsewhere.
            for group in mirrors::arriving(self.state, node) {
                group
                    .desired_requests()
                    .for_each(|(request, bytes)| sum.add_sized(request, bytes));
            }
            sum
        };
        self.position(node)
            .map_or_else(sum, |it| *self.loads[it].requested.get_or_init(sum))
    }

    /// Whether [`Self::place`] would succeed for all these frontends, in any order. `false` decides nothing.
    ///
    /// A placement ranks all nodes, but a cluster with spare room needs only a few of them for this answer.
    /// It counts the places for the largest frontend on the nodes that accept every service. Wherever a
    /// frontend goes, it takes at most one of those places.
    pub(crate) fn has_spare_room(&self, missing: &[Missing<'_>]) -> bool {
        let (mut request, mut bytes, mut left) = (Compute::default(), None, 0);
        for ((key, service), count) in missing {
            if self.state.spec(key, service).is_none_or(|it| it.agent) {
                return false;
            }
            let size = capacity::size(self.state, key, service);
            request.cpu_millicores = request.cpu_millicores.max(size.0.cpu_millicores);
            request.memory_bytes = request.memory_bytes.max(size.0.memory_bytes);
            request.gpus = request.gpus.max(size.0.gpus);
            (bytes, left) = (bytes.max(size.1), left + count);
        }
        // A sum counts the request instead of the measured size, which can be larger.
        request.memory_bytes = request.memory_bytes.and(bytes);
        let accepts_all = |node: &Node| {
            !self.excluded.contains(&node.id)
                && missing.iter().all(|((key, service), _)| {
                    admits_with(self.state, key, service, node, |_| Fit::ALL)
                })
        };
        left == 0
            || self.nodes().filter(|it| accepts_all(it)).any(|node| {
                let mut sum = self.requested_on(node.id);
                while left > 0
                    && sum.has_capacity(node, request) == Fit::ALL
                    && bytes.is_none_or(|it| sum.shortage(node, it) == 0)
                {
                    sum.add_sized(request, bytes);
                    left -= 1;
                }
                left == 0
            })
    }
}
