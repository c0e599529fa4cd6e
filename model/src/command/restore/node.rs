//! Chooses the node that receives restored data.

use std::cmp::Reverse;

use crate::{
    State,
    build::image::CONTAINERS_CAPABILITY,
    cluster::node::{Lease, Node, Role},
    data::snapshot::{Content, Source, SourceName},
    data::volume::{Kind, NFS_SERVER_CAPABILITY},
    ids::{EnvironmentKey, NodeId},
    process::assignment::VOLUMES_CAPABILITY,
};

fn is_usable(node: &Node) -> bool {
    node.lease != Lease::Lost && !node.draining && !node.leaving
}

/// Returns the node that has a resource or volume now, unless that node is lost, draining or
/// leaving.
pub(super) fn current(state: &State, key: &EnvironmentKey, name: &SourceName) -> Option<NodeId> {
    let mut sources = state.snapshot_sources(key).into_iter();
    let node = sources.find(|source| source.name == *name)?.node;
    state
        .nodes
        .get(&node)
        .is_some_and(is_usable)
        .then_some(node)
}

/// Chooses the worker for the restored data of `source`, a resource or volume in a snapshot. In
/// order of priority, it prefers one that is not draining or leaving, is where the data came from,
/// matches the most services' node selectors, can run the container or NFS server, has the most
/// volumes of the environment (a service needs its volumes together), and has the fewest in total.
pub(super) fn choose(state: &State, key: &EnvironmentKey, source: &Source) -> Option<NodeId> {
    let capability = match source.content {
        Content::VolumeFiles(Kind::Shared) => NFS_SERVER_CAPABILITY,
        _ => CONTAINERS_CAPABILITY,
    };
    let services = || {
        let loaded = state.loaded_in(key);
        loaded.flat_map(|(_, loaded)| loaded.manifest.services.values())
    };
    let rank = |node: &&Node| {
        let excluded_services = services().filter(|service| !service.selects(&node.labels));
        let environment_volumes = state.volumes_of(key);
        let environment_volumes =
            environment_volumes.filter(|v| v.node == Some(node.id) && v.kind != Kind::Resource);
        (
            !is_usable(node),
            node.id != source.node,
            excluded_services.count(),
            !node.supports(capability),
            Reverse(environment_volumes.count()),
            state.volumes_on(node.id).count(),
            node.id,
        )
    };
    let workers = state.nodes_with(Role::Worker);
    let candidates = workers.filter(|n| n.lease != Lease::Lost && n.supports(VOLUMES_CAPABILITY));
    candidates.min_by_key(rank).map(|node| node.id)
}
