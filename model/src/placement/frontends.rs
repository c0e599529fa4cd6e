//! Ranks the nodes for the frontends of one service.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, BinaryHeap},
};

use super::{
    Candidate, Placer, affinity, capacity,
    choice::{self, Demand},
    images, volume_needs,
    volumes::VolumeNeeds,
};
use crate::{
    cluster::node::Lease,
    ids::{LoadedKey, NodeId, ServiceName},
    process::frontend::Desired,
    rules::report::{Refusal, Shortage},
};

/// What a placement accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effort {
    /// The expected memory must fit. A rollout makes room before it uses a node that it avoids.
    Usual,
    /// The expected memory must fit.
    AnyNode,
    /// Only the requests must fit.
    Overcommit,
}

/// Lower is better. The fields are in order of priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Score {
    /// If a node has the data, no other one can be chosen.
    lacks_data: bool,
    /// The memory that the node would lack. It is computed only when the node is the best otherwise.
    shortage: u64,
    is_avoided: bool,
    disk: (bool, bool),
    /// The sum of the weights of the matching affinity labels.
    affinity: Reverse<u32>,
    /// The frontends of the same service and release in the node's zone. It is 0 while the score is in
    /// a [`Zone`], so that a placement changes only the score of its node.
    in_zone: u32,
    /// The frontends of the same service and release on the node.
    on_node: u32,
    /// Frontends, jobs and resources on the node.
    total: u32,
    /// The node would have to download the artefact.
    must_download: bool,
    /// The position in [`Placer::loads`], which is in id order.
    node: usize,
}

struct Zone {
    frontends: u32,
    nodes: BinaryHeap<Reverse<Score>>,
}

/// Each node without a zone counts as a zone of its own.
type Zones<'a> = BTreeMap<Option<&'a str>, Zone>;

impl<'a> Placer<'a> {
    /// Chooses a node for another frontend and counts it there.
    ///
    /// # Errors
    ///
    /// How many nodes each filter rejected, if none is left.
    pub fn place(
        &mut self,
        loaded: &LoadedKey,
        service: &ServiceName,
    ) -> Result<NodeId, Vec<Refusal>> {
        let is_first = self
            .placed
            .get(&(loaded.clone(), service.clone()))
            .is_none_or(Vec::is_empty);
        let effort = match is_first && super::is_indispensable(self.state, loaded, service) {
            true => Effort::Overcommit,
            false => Effort::AnyNode,
        };
        let (nodes, refusals) = self.place_many(loaded, service, 1, effort);
        nodes.first().copied().ok_or(refusals)
    }

    /// Repeats [`Self::place`] `count` times or until it fails. It scores each node once, and runs the
    /// filters only on the best ones. The refusals are empty if all have a node.
    pub(crate) fn place_many(
        &mut self,
        loaded: &LoadedKey,
        service: &ServiceName,
        count: usize,
        effort: Effort,
    ) -> (Vec<NodeId>, Vec<Refusal>) {
        if count == 0 {
            return Default::default();
        }
        let (state, key) = (self.state, (loaded.clone(), service.clone()));
        let (spec, images) = (state.spec(loaded, service), images(state, loaded, service));
        let needs = volume_needs(state, loaded, service);
        let demand = Demand {
            compute: capacity::request(state, loaded, service),
            memory_bytes: capacity::expected_bytes(state, loaded, service),
            new_bytes: needs.new_bytes,
        };
        let mut zones = self.rank(&key, demand, &needs);
        let mut with_agent = spec
            .filter(|it| it.agent)
            .map(|_| self.nodes_with_agent(&key));
        let must_fit = effort != Effort::Overcommit && demand.memory_bytes.is_some();
        let makes_room = effort == Effort::Usual && state.is_rolling(&loaded.environment);
        let (mut chosen, mut refusals) = (Vec::new(), Vec::<choice::Why>::new());
        while chosen.len() < count
            && let Some((zone, score)) = take_best(&mut zones)
        {
            let node = self.loads[score.node].node;
            // Check the volumes first, so that the other reasons count only nodes that can mount them.
            if let Some(why) = needs.refusal(node) {
                refusals.push(why);
                continue;
            }
            let shortage = self.shortage(node, demand);
            if !must_fit && shortage > score.shortage {
                zone.nodes.push(Reverse(Score { shortage, ..score }));
                continue;
            }
            let mut fits = self.fits(node, demand.compute);
            fits.memory &= !must_fit || shortage == 0 && !self.excluded.contains(&node.id);
            fits.cpu &=
                demand.compute.cpu_millicores.is_none() || !self.excluded.contains(&node.id);
            if self.may_overcommit
                && chosen.is_empty()
                && needs.is_tied_to(node)
                && super::is_down(state, loaded, service)
            {
                fits = self
                    .requested_on(node.id)
                    .overcommitted()
                    .has_capacity(node, demand.compute);
            }
            let waits = makes_room
                && score.is_avoided
                && refusals.iter().any(|it| super::is_about_capacity(it));
            let candidate = Candidate {
                node,
                outlasts_drain: needs.outlasts_drain(node, self.now),
                has_its_data: needs.is_tied_to(node),
                now: self.now,
                service: spec,
                images: &images,
                fits,
                has_same_agent: with_agent.as_ref().is_some_and(|it| it.contains(&node.id)),
            };
            if let Some(why) = (candidate.refusal()).or(waits.then_some("have failed to start it"))
            {
                refusals.push(why.into());
                continue;
            }
            self.reserve(node.id, demand);
            chosen.push(node.id);
            with_agent.iter_mut().for_each(|it| it.extend([node.id]));
            zone.frontends += 1;
            zone.nodes.push(Reverse(Score {
                disk: self.disk_rank(node, demand),
                on_node: score.on_node + 1,
                total: score.total + 1,
                ..score
            }));
        }
        self.placed.entry(key).or_default().extend(&chosen);
        refusals.retain(|_| chosen.len() < count);
        (chosen, choice::count(refusals))
    }

    /// Returns the figures behind a refusal for lack of memory.
    pub(crate) fn memory_shortage(
        &self,
        key: &LoadedKey,
        service: &ServiceName,
        refusals: &[Refusal],
    ) -> Option<Shortage> {
        refusals.iter().find(|it| it.why == super::NO_MEMORY)?;
        let needed_bytes = capacity::expected_bytes(self.state, key, service)?;
        let ready = self
            .nodes()
            .filter(|it| it.lease == Lease::Ready && !it.draining);
        let lacks = ready.map(|it| self.requested_on(it.id).shortage(it, needed_bytes));
        Some(Shortage {
            needed_bytes,
            missing_bytes: lacks.filter(|it| *it > 0).min()?,
        })
    }

    /// Stopping frontends count, because two agents on one node would compete for its ports.
    fn nodes_with_agent(&self, key: &(LoadedKey, ServiceName)) -> BTreeSet<NodeId> {
        let all = self.state.frontends_of(&key.0).filter(|f| {
            f.service == key.1 && (f.desired != Desired::Stop || !f.observed.phase.has_ended())
        });
        all.map(|f| f.node)
            .chain(self.placed.get(key).into_iter().flatten().copied())
            .collect()
    }

    fn rank(
        &self,
        key: &(LoadedKey, ServiceName),
        demand: Demand,
        needs: &VolumeNeeds<'_>,
    ) -> Zones<'a> {
        let (state, (loaded, service)) = (self.state, key);
        let spec = state.spec(loaded, service);
        let release = state.loaded.get(loaded);
        let build = release.and_then(|it| state.builds.get(&it.build));
        // For each node: the frontends of the service, and whether it has the artefact.
        let mut present = vec![(0, false); self.loads.len()];
        let replicas = build.into_iter().flat_map(|it| &it.replicas);
        let frontends = state.frontends_of(loaded).map(|it| {
            let counts = it.service == *service && it.desired != Desired::Stop;
            (it.node, u32::from(counts), true)
        });
        let placed = self.placed.get(key).into_iter().flatten();
        let all = (replicas.map(|node| (*node, 0, true)))
            .chain(frontends)
            .chain(placed.map(|node| (*node, 1, false)));
        for (node, count, has_artefact) in all {
            if let Some(it) = self.position(node).map(|it| &mut present[it]) {
                *it = (it.0 + count, it.1 || has_artefact);
            }
        }
        let score = |&position: &usize| {
            let (load, (on_node, has_artefact)) = (&self.loads[position], present[position]);
            let node = load.node;
            Reverse(Score {
                lacks_data: !needs.is_tied_to(node),
                shortage: 0,
                is_avoided: release.is_some_and(|it| it.avoids(node.id, self.now)),
                disk: self.disk_rank(node, demand),
                affinity: affinity(spec, node),
                in_zone: 0,
                on_node,
                total: load.processes,
                must_download: !has_artefact,
                node: position,
            })
        };
        let zones = self.zones().iter().map(|(name, positions)| {
            let zone = Zone {
                frontends: positions.iter().map(|it| present[*it].0).sum(),
                nodes: positions.iter().map(score).collect(),
            };
            (*name, zone)
        });
        zones.collect()
    }

    fn zones(&self) -> &BTreeMap<Option<&'a str>, Vec<usize>> {
        self.zones.get_or_init(|| {
            let mut zones = BTreeMap::<_, Vec<_>>::new();
            for (position, node) in self.nodes().enumerate() {
                zones.entry(node.zone()).or_default().push(position);
            }
            zones
        })
    }
}

fn take_best<'a>(zones: &'a mut Zones<'_>) -> Option<(&'a mut Zone, Score)> {
    let best = zones.iter_mut().filter_map(|(name, zone)| {
        let Reverse(score) = *zone.nodes.peek()?;
        Some((
            Score {
                in_zone: name.map_or(score.on_node, |_| zone.frontends),
                ..score
            },
            zone,
        ))
    });
    let (_, zone) = best.min_by_key(|(score, _)| *score)?;
    zone.nodes.pop().map(|Reverse(score)| (zone, score))
}
