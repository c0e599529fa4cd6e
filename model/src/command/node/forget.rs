//! Removes nodes from the state, with their frontends and the records of the files that they store.

use std::collections::BTreeSet;

use imbl::OrdSet;

use crate::{
    State,
    cluster::{
        node::{Node, Role},
        trust::MAX_REMOVED_WITH_KEYS,
    },
    ids::{EnvironmentKey, NodeId},
    maps::update,
    state::replay::Old,
};

/// Removes nodes regardless of what runs on them.
pub(in crate::command) fn forget(state: &mut State, nodes: &BTreeSet<NodeId>) {
    crate::command::moves::forget_nodes(state, nodes);
    crate::command::protection::mirrors::forget_nodes(state, nodes);
    let frontends: Vec<_> = state
        .frontends
        .values()
        .filter(|frontend| nodes.contains(&frontend.node))
        .map(|frontend| (frontend.id, frontend.loaded.environment.clone()))
        .collect();
    let affected_environments: BTreeSet<EnvironmentKey> = frontends
        .iter()
        .map(|(_, environment)| environment.clone())
        .collect();
    for (id, _) in frontends {
        state.remove_frontend(id);
    }
    for environment in &affected_environments {
        state.reroute(environment);
    }
    // The `replicas` of a blob are the nodes that store a copy of it.
    let index = state.index;
    let affected: Vec<_> = state
        .builds
        .values()
        .filter(|build| {
            build
                .blobs()
                .any(|(.., replicas)| replicas.iter().any(|id| nodes.contains(id)))
        })
        .map(|build| build.id.clone())
        .collect();
    for id in affected {
        if let Some(build) = state.builds.get_mut(&id) {
            for (_, replicas) in build.replicas_mut() {
                *replicas = without(replicas, nodes);
            }
            build.revision = index;
        }
    }
    crate::command::volume::forget_nodes(state, nodes);
    crate::command::kept::forget_nodes(state, nodes);
    update(&mut state.snapshots, |snapshot| {
        for blob in snapshot.blobs_mut() {
            blob.replicas = without(&blob.replicas, nodes);
        }
    });
    for id in nodes {
        crate::command::job::forget_node(state, *id);
        crate::command::resource::forget_node(state, *id);
        if let Some(node) = state.nodes.remove(id) {
            record_remaining_keys(state, node);
        }
        state.trust.node_certificates.remove(id);
    }
}

/// A node that leaves deletes its keys, and a restored cluster has no operator token yet.
fn record_remaining_keys(state: &mut State, node: Node) {
    let trust = &state.trust;
    let has_keys = node.has(Role::Control) && !node.leaving && trust.operator.is_some();
    let has_room = trust.removed_with_keys.len() < MAX_REMOVED_WITH_KEYS;
    if has_keys && has_room && !state.replays(Old::FORGETS_KEY_HOLDERS) {
        state.trust.removed_with_keys.insert(node.name);
    }
}

fn without(replicas: &OrdSet<NodeId>, removed: &BTreeSet<NodeId>) -> OrdSet<NodeId> {
    let remaining = replicas.iter().filter(|id| !removed.contains(id));
    remaining.copied().collect()
}
