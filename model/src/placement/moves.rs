//! Decides which volumes move together, and chooses their new node. That node must be able to run
//! everything that is tied to the data.

use std::{borrow::Cow, cmp::Reverse, fmt};

use super::{
    Candidate, affinity,
    capacity::{self, Fit, Requested},
    choice, images, resources,
    volumes::{VolumeNeeds, ties_to_node},
};
use crate::{
    State,
    cluster::node::Node,
    data::moves::{Move, Space, name_data},
    data::resource::Resource,
    data::volume::size::SIZES_CAPABILITY,
    data::volume::{COPY_CAPABILITY, Kind, NFS_SERVER_CAPABILITY, Volume},
    ids::{EnvironmentKey, LoadedKey, NodeId, ServiceName},
    manifest::{Compute, Service},
    rules::report::Refusal,
};

/// The volume of a resource, or volumes of services that must be on one node.
pub(crate) struct VolumeGroup<'a> {
    state: &'a State,
    environment: &'a EnvironmentKey,
    pub(crate) resource: Option<&'a Resource>,
    /// There is at least one.
    pub(crate) volumes: Vec<&'a Volume>,
}

impl<'a> VolumeGroup<'a> {
    /// Returns `volume` and those that a service mounts together with it, transitively.
    pub(crate) fn of(state: &'a State, volume: &'a Volume) -> Self {
        let mut group = Self {
            state,
            environment: &volume.environment,
            resource: state.resource_with_volume(volume),
            volumes: vec![volume],
        };
        while let Some(next) = group.tied_volume() {
            group.volumes.push(next);
        }
        group
    }

    /// Returns the group that the first volume of a move belongs to now.
    pub(crate) fn of_move(state: &'a State, it: &Move) -> Option<Self> {
        Some(Self::of(state, state.volumes.get(&it.volumes().next()?)?))
    }

    fn tied_volume(&self) -> Option<&'a Volume> {
        let mut tied = self.services().flat_map(|(.., it)| self.local_volumes(it));
        tied.find(|volume| !self.contains(volume) && volume.node == self.volumes[0].node)
    }

    fn contains(&self, volume: &Volume) -> bool {
        self.volumes.iter().any(|member| member.id == volume.id)
    }

    /// Returns the volumes that tie a service to their node.
    fn local_volumes(&self, service: &'a Service) -> impl Iterator<Item = &'a Volume> + use<'a> {
        let (state, key) = (self.state, self.environment);
        let volumes = service.volumes();
        let volumes = volumes.filter(move |(name, kind)| ties_to_node(state, key, name, *kind));
        volumes.filter_map(move |(name, _)| state.named_volume(key, name))
    }

    /// Returns the services that can run only on the node of these volumes.
    fn services(&self) -> impl Iterator<Item = (&'a LoadedKey, &'a ServiceName, &'a Service)> {
        let releases = self.state.loaded_in(self.environment);
        let releases = releases.filter(|(_, loaded)| loaded.status.wants_frontends());
        let all = releases.flat_map(|(key, loaded)| {
            let services = loaded.manifest.services.iter();
            services.map(move |(name, service)| (key, name, service))
        });
        all.filter(|(.., service)| self.local_volumes(service).any(|it| self.contains(it)))
    }

    /// Returns the requests of the processes that follow the data to its new node.
    fn requests(&self) -> Vec<Compute> {
        let of_frontends = self.services().flat_map(|(key, name, _)| {
            let frontends = self.state.frontends_of(key);
            let running = frontends.filter(move |f| f.service == *name && f.holds_slot());
            running.map(move |_| capacity::request(self.state, key, name))
        });
        let of_resource = self.resource.map(|resource| resource.definition.limits);
        of_frontends.chain(of_resource).collect()
    }

    /// Like [`Self::requests`], including the frontends that are lost or have stopped, each with its
    /// expected memory.
    pub(super) fn desired_requests(&self) -> impl Iterator<Item = (Compute, Option<u64>)> {
        let of_frontends = self.services().flat_map(|(key, name, _)| {
            let count = self
                .state
                .loaded
                .get(key)
                .and_then(|it| it.desired.get(name));
            std::iter::repeat_n(
                capacity::size(self.state, key, name),
                count.map_or(0, |it| *it as usize),
            )
        });
        of_frontends.chain(self.resource.map(|it| (it.definition.limits, None)))
    }

    /// Returns the groups of other moves that are on their way to a node.
    fn arriving(&self, node: NodeId) -> impl Iterator<Item = VolumeGroup<'a>> {
        let moves = self.state.running_moves();
        let moves = moves.filter(move |it| it.is_undecided() && it.to.node == node);
        let groups = moves.filter_map(|it| Self::of_move(self.state, it));
        groups.filter(|other| !self.contains(other.volumes[0]))
    }

    fn fits(&self, node: &Node) -> Fit {
        let mut sum = Requested::on(self.state, node.id);
        for request in self.arriving(node.id).flat_map(|other| other.requests()) {
            sum.add(request);
        }
        let mut all = Fit::ALL;
        for request in self.requests() {
            let fit = sum.has_capacity(node, request);
            all.cpu &= fit.cpu;
            all.memory &= fit.memory;
            all.gpus &= fit.gpus;
            sum.add(request);
        }
        all
    }

    /// Returns a test of whether a node is expected to lack memory for the users of the data.
    pub(super) fn crowding(&self) -> impl Fn(&Node) -> bool {
        let mut own = Requested::default();
        self.desired_requests()
            .for_each(|(request, bytes)| own.add_sized(request, bytes));
        let bytes = own.memory_bytes.saturating_add(own.measured_bytes);
        move |node: &Node| Requested::on(self.state, node.id).shortage(node, bytes) > 0
    }

    fn has_room(&self, node: NodeId, space: &Space) -> bool {
        let arriving = self.arriving(node).flat_map(|other| other.volumes);
        let volumes = arriving.chain(self.volumes.iter().copied());
        // A move must not end the enforcement of a size, so the copy needs all of that.
        let reserved = |volume: &Volume| volume.size.as_ref()?.enforced_bytes();
        let needed = volumes.filter_map(|it| reserved(it).max(space.used.get(&it.id).copied()));
        let needed = needed.fold(0, u64::saturating_add);
        space.free.get(&node).is_none_or(|free| needed < *free)
    }

    /// Returns why a node cannot take the data, as a phrase that follows a number of nodes.
    pub(crate) fn refusal(&self, node: &Node, space: &Space) -> Option<Cow<'static, str>> {
        let (state, first) = (self.state, self.volumes[0]);
        let fits = self.fits(node);
        let filter = |service, images: &[_]| {
            let candidate = Candidate {
                node,
                now: state.now,
                service,
                images,
                fits,
                has_same_agent: false,
                outlasts_drain: false,
                has_its_data: false,
            };
            candidate.refusal()
        };
        if let Some(why) = filter(None, &[]) {
            return Some(why.into());
        }
        for (key, name, service) in self.services() {
            let manifest = state.loaded.get(key).map(|loaded| &*loaded.manifest);
            let needs = VolumeNeeds::of(state, self.environment, manifest, name);
            let needs = needs.without(|volume| self.contains(volume));
            let why = filter(Some(service), &images(state, key, name)).map(Cow::Borrowed);
            if let Some(why) = why.or_else(|| needs.refusal(node)) {
                return Some(format!("{why} (service {name})").into());
            }
        }
        let source = first.node.and_then(|id| state.nodes.get(&id));
        if let Some((resource, source)) = self.resource.zip(source)
            && let Some(why) = resources::move_refusal(state, resource, source, node)
        {
            return Some(why.into());
        }
        let is_exported = first.kind == Kind::Shared
            && !ties_to_node(state, self.environment, &first.name, first.kind);
        let why = if !node.supports(COPY_CAPABILITY) {
            "cannot receive volumes"
        } else if is_exported && !node.supports(NFS_SERVER_CAPABILITY) {
            "have no NFS server"
        } else if !self.has_room(node.id, space) {
            "have too little free disk space"
        } else {
            return None;
        };
        Some(why.into())
    }

    /// Chooses among the other nodes, or checks `only`. It prefers a node without its mirror, then one that can enforce the
    /// size, then one with free memory, then the most volumes of the environment's services, which a later release may mount
    /// together, then the affinity of the services, then the fewest volumes.
    ///
    /// # Errors
    /// How many nodes each rule rejected, if none is left.
    pub(crate) fn choose(
        &self,
        only: Option<NodeId>,
        space: &Space,
    ) -> Result<&'a Node, Vec<Refusal>> {
        let state = self.state;

        let is_other = |node: &&Node| Some(node.id) != self.volumes[0].node;
        let nodes = state.nodes.values().filter(is_other);
        let nodes = nodes.filter(|node| only.is_none_or(|id| id == node.id));
        let would_crowd = self.crowding();
        let rank = |node: &Node| {
            let related = state.volumes_on(node.id).filter(|volume| {
                self.resource.is_none()
                    && volume.environment == *self.environment
                    && matches!(volume.kind, Kind::Local | Kind::Shared | Kind::Temporary)
                    && !state.is_mirror_copy(volume.id)
            });
            let weights = self.services().map(|(.., it)| affinity(Some(it), node).0);
            let has_size = self.volumes.iter().any(|volume| volume.size.is_some());
            let mirror = state.mirror_of(self.volumes[0].id);
            (
                // The data would have no second copy for a time.
                mirror.is_some_and(|it| it.node(state).is_some_and(|it| it.id == node.id)),
                has_size && !node.supports(SIZES_CAPABILITY),
                would_crowd(node),
                Reverse(related.count()),
                Reverse(weights.fold(0, u32::saturating_add)),
                state.volumes_on(node.id).count(),
            )
        };
        choice::choose(nodes, |node| self.refusal(node, space), rank)
    }
}

impl fmt::Display for VolumeGroup<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = self.volumes.iter().map(|volume| volume.name.as_str());
        f.write_str(&name_data(self.resource.is_some(), names))
    }
}
