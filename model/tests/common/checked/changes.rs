//! Compares what is derived from the changes of a state with what is derived from all of it.

use std::collections::BTreeMap;

use fleet_model::{
    State,
    ids::{FrontendId, NodeId},
    process::{
        assignment::{Destination, neighbors},
        frontend::Desired,
    },
    route::{
        changes,
        link::{self, Connections, LinkGroup},
    },
    rules::{allow, found, network::CallerTables},
    state::dependencies::Dependencies,
};

/// Larger states add time, but no cases.
const MAX_FRONTENDS: usize = 12;

pub(super) fn are_found(before: &State, after: &State, context: &str) {
    if after.frontends.len() > MAX_FRONTENDS {
        return;
    }
    let exports = [before, after].map(allow::exports);
    let mut outdated = changes::between(before, after, exports.iter().flatten());
    let (mut followed, mut fresh) = (CallerTables::default(), CallerTables::default());
    followed.update(before);
    followed.update(after);
    fresh.update(after);
    for &node in after.nodes.keys() {
        assert_eq!(
            followed.of(node),
            fresh.of(node),
            "callers on {node} {context}"
        );
        let outdated = outdated.remove(&node).unwrap_or_default();
        let [old, new] = [before, after].map(|state| {
            let mut all = processes(state, node);
            for (id, (_, it)) in &all {
                check_neighbors(state, &it.destinations, node, *id);
            }
            all.retain(|id, _| !outdated.processes.contains(id));
            all
        });
        assert_eq!(old, new, "processes on {node} {context}");
        let volumes = |state: &State| {
            (
                Vec::from_iter(found::labels(state, node)),
                Vec::from_iter(state.volumes_to_delete(node)),
                Vec::from_iter(
                    state
                        .volumes_on(node)
                        .map(|it| (state.is_exported(it), state.mirror_of(it.id).is_some())),
                ),
            )
        };
        assert!(
            outdated.volumes || volumes(before) == volumes(after),
            "volumes on {node} {context}"
        );
    }
}

/// No gateway checks a short path, so it must never lead to a standby or to a frontend that is being stopped.
fn check_neighbors(state: &State, destinations: &[Destination], node: NodeId, caller: FrontendId) {
    for (destination, id) in neighbors(destinations, node, caller) {
        let is_served_here = match state.resource_process(id) {
            Some((resource, process)) => {
                process.node == node && resource.primary.process.as_ref() == Some(process)
            }
            None => {
                state.frontends[&id].node == node && state.frontends[&id].desired != Desired::Stop
            }
        };
        assert!(
            is_served_here && id != caller,
            "{caller} has the neighbor {destination:?}"
        );
    }
}

fn processes(state: &State, node: NodeId) -> BTreeMap<FrontendId, ([bool; 3], Connections)> {
    let (mut all, exports) = (BTreeMap::new(), allow::exports(state));
    for it in state.frontends_on(node) {
        let (key, loaded) = (&it.loaded, &state.loaded[&it.loaded]);
        let group = LinkGroup {
            release: key.clone(),
            service: it.service.clone(),
            node,
            are_jobs: false,
        };
        let release = Dependencies {
            environment: &key.environment,
            manifest: &loaded.manifest,
            variables: &loaded.variables,
        };
        let connections = state
            .builds
            .get(&loaded.build)
            .map(|build| group.connections(state, &exports, build, release));
        let flags = [
            it.desired == Desired::Stop,
            state.is_fenced(it.id),
            state.is_autoscaled(key, &it.service),
        ];
        all.insert(it.id, (flags, connections.unwrap_or_default()));
    }
    for it in state.jobs.active_on(node) {
        all.insert(
            it.id,
            (
                [
                    it.stop_reason.is_some(),
                    it.started.is_some(),
                    state.is_fenced(it.id),
                ],
                Connections::default(),
            ),
        );
    }
    for (resource, it) in state.resources_on(node) {
        let destinations = Vec::from_iter(
            resource
                .duty(it)
                .map(|duty| link::upstream(resource, duty.member)),
        );
        let flags = [it.stop_reason.is_some(), state.is_fenced(it.id), false];
        all.insert(
            it.id,
            (
                flags,
                Connections {
                    destinations,
                    ..Connections::default()
                },
            ),
        );
    }
    all
}
