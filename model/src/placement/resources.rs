//! Chooses the node for a resource: the one that has its data, or else one that passes the filters
//! for frontends and can run its software.

use std::borrow::Cow;

use super::{
    Candidate, Placer,
    capacity::{Fit, Requested},
    choice::Demand,
};
use crate::{
    State, Time,
    cluster::node::{Lease, Node},
    data::{
        resource::{Resource, archive::Replay},
        restore::Stage,
        volume::Volume,
    },
    ids::NodeId,
    process::{assignment::VOLUMES_CAPABILITY, replication::Member},
    rules::report::Refusal,
};

/// Returns why the node cannot run the resource, as the end of a sentence that starts with "N
/// nodes", or `None` if it can. `fits` returns whether the node has the requested CPU, memory and
/// GPUs.
fn refusal(
    state: &State,
    resource: &Resource,
    member: Member,
    node: &Node,
    fits: impl FnOnce() -> Fit,
    now: Time,
) -> Option<&'static str> {
    let instance = resource.instance(member);
    let volume = instance.data(state);
    if volume.is_some_and(Volume::is_growing) {
        return Some("cannot mount its volume until that has grown");
    }
    // The node with the data has no alternative, so it only has to send heartbeats (`lease`). It is
    // accepted even while draining or quarantined (avoided after repeated outages), and the CPU and
    // memory of the resource are already reserved there.
    match instance.data_node(state) {
        Some(id) if id != node.id => return Some("do not have its data"),
        Some(_) => return (node.lease != Lease::Ready).then_some("do not respond"),
        None => {}
    }
    if member == Member::Standby
        && let Some(why) = standby_refusal(state, resource, node)
    {
        return Some(why);
    }
    if replay_into(state, resource).is_some_and(|it| !it.runs_on(node)) {
        return Some("have another CPU architecture than its archive");
    }
    software_refusal(state, resource, node, fits, now)
}

/// Returns what a temporary resource is to replay.
fn replay_into<'a>(state: &'a State, resource: &Resource) -> Option<&'a Replay> {
    let stage = resource
        .temporary
        .then(|| Stage::LoadingDump(resource.key.name.clone()))?;
    let mut items = state.restores.values().flat_map(|it| &it.items);
    items.find(|it| it.stage == stage)?.replay()
}

/// Returns why a node cannot get a new copy of the primary's files.
fn standby_refusal(state: &State, resource: &Resource, node: &Node) -> Option<&'static str> {
    let primary = resource
        .primary
        .data_node(state)
        .and_then(|id| state.nodes.get(&id))?;
    if primary.id == node.id {
        Some("run its primary")
    } else if state
        .move_of(resource.primary.volume?)
        .is_some_and(|it| it.is_running())
    {
        Some("cannot copy it during its move")
    } else {
        move_refusal(state, resource, primary, node)
    }
}

/// Like [`refusal`], wherever the data is.
fn software_refusal(
    state: &State,
    resource: &Resource,
    node: &Node,
    fits: impl FnOnce() -> Fit,
    now: Time,
) -> Option<&'static str> {
    let image = resource.definition.image(state);
    let candidate = Candidate {
        node,
        now,
        service: None,
        images: image.as_slice(),
        fits: match resource.primary.node == Some(node.id) {
            true => Fit::ALL,
            false => fits(),
        },
        has_same_agent: false,
        outlasts_drain: false,
        has_its_data: false,
    };
    if let Some(why) = candidate.refusal() {
        return Some(why);
    }
    if !node.supports(VOLUMES_CAPABILITY) {
        return Some("cannot store volumes");
    }
    let definition = &resource.definition;
    // A known type of database without an image runs from the node's distribution packages.
    let packages = definition.engine().filter(|_| definition.image.is_none());
    packages
        .is_some_and(|engine| !engine.is_installed(node, definition.version.as_deref()))
        .then_some("do not have its packages")
}

/// Returns why a node could not run a resource on the files that `source` has written. It does not
/// check the node's capacity.
pub(super) fn move_refusal(
    state: &State,
    resource: &Resource,
    source: &Node,
    node: &Node,
) -> Option<&'static str> {
    if node.architecture != source.architecture {
        return Some("have another CPU architecture than its files");
    }
    let definition = &resource.definition;
    let uses_newest_package = definition.image.is_none() && definition.version.is_none();
    let engine = definition.engine().filter(|_| uses_newest_package);
    software_refusal(state, resource, node, || Fit::ALL, state.now).or_else(|| {
        let can_open = engine?.packages_open_data_of(node, source);
        (!can_open).then_some("do not have the version of its packages")
    })
}

/// Checks a planned placement again when it is applied.
pub(crate) fn admits(state: &State, resource: &Resource, member: Member, node: NodeId) -> bool {
    state.nodes.get(&node).is_some_and(|node| {
        let fits = || Requested::on(state, node.id).has_capacity(node, resource.definition.limits);
        refusal(state, resource, member, node, fits, state.now).is_none()
    })
}

impl Placer<'_> {
    /// Chooses a node for one instance of a resource and counts it there.
    ///
    /// # Errors
    /// How many nodes each filter rejected, if none is left.
    pub fn place_instance(
        &mut self,
        resource: &Resource,
        member: Member,
    ) -> Result<NodeId, Vec<Refusal>> {
        let (state, now, instance) = (self.state, self.now, resource.instance(member));
        let size = resource.data(state).and_then(Volume::size_to_enforce);
        let demand = Demand {
            compute: resource.definition.limits,
            memory_bytes: resource.definition.limits.memory_bytes,
            new_bytes: size
                .filter(|_| instance.data_node(state).is_none())
                .unwrap_or(0),
        };
        let primary = resource.primary.node.filter(|_| member == Member::Standby);
        let zone = primary.and_then(|id| state.nodes.get(&id)?.zone());
        let refusal = |node: &Node, fits| {
            refusal(state, resource, member, node, || fits, now).map(Cow::Borrowed)
        };
        let rank = |placer: &Self, node: &Node| {
            (
                zone.is_some() && node.zone() == zone,
                resource.replication.avoided == Some(node.id),
                // Prefer the previous node, so that the address of the resource does not change.
                instance.node != Some(node.id),
                placer.shortage(node, demand),
                state.resources_on(node.id).count(),
                placer.processes_on(node),
            )
        };
        let replication = &resource.replication;
        if member == Member::Standby && replication.avoids_disk {
            let others = |node: &Node, fits| match replication.avoided == Some(node.id) {
                true => Some(Cow::Borrowed("have a disk that hangs")),
                false => refusal(node, fits),
            };
            if let Ok(node) = self.assign(demand, others, rank) {
                return Ok(node);
            }
        }
        self.assign(demand, refusal, rank)
    }

    /// Whether another node could take a new standby in place of the current one.
    pub(crate) fn can_replace_standby(mut self, resource: &Resource) -> bool {
        let mut resource = resource.clone();
        let current = std::mem::take(&mut resource.replication.standby).node;
        (
            resource.replication.avoided,
            resource.replication.avoids_disk,
        ) = (current, true);
        self.place_instance(&resource, Member::Standby)
            .is_ok_and(|it| Some(it) != current)
    }
}
