//! Removes nodes from the state, with their frontends and the records of the files that they store.

use std::collections::BTreeSet;

use imbl::OrdSet;

use crate::{
    State,
    cluster::{
        node::{Node, Role},
        trust::MAX_REMOVED_WITH_KEYS,
    },
    ids::NodeId,
    maps::update,
    state::replay::Old,
};

/// Removes nodes regardless of what runs on them.
pub(in crate::command) fn forget(state: &mut State, nodes: &BTreeSet<NodeId>) {
    crate::command::moves::forget_nodes(state, nodes);
    crate::command::protection::mirrors::forget_nodes(state, nodes);
    let mut affected_environments = BTreeSet::new();
    for frontend in state.frontends.clone().values() {
        if nodes.contains(&frontend.node) {
            state.remove_frontend(frontend.id);
            affected_environments.insert(frontend.loaded.environment.clone());
        }
    }
    for environment in &affected_environments {
        state.reroute(environment);
    }
    // The `replicas` of a blob are the nodes that store a copy of it.
    update(&mut state.builds, |build| {
        let is_affected = |replicas: &OrdSet<NodeId>| replicas.iter().any(|id| nodes.contains(id));
        if build.blobs().any(|(.., replicas)| is_affected(replicas)) {
            for (_, replicas) in build.replicas_mut() {
                *replicas = without(replicas, nodes);
            }
            build.revision = state.index;
        }
    });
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
