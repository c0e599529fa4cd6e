//! Invariants of resources, such as databases, that fleet runs for an environment.

use std::collections::BTreeSet;

use crate::{State, state::dependencies::Dependencies};

pub(super) fn are_consistent(state: &State, problems: &mut Vec<String>) {
    let (mut processes, mut volumes) = (BTreeSet::new(), BTreeSet::new());
    for resource in state.resources.values() {
        let mut require = |holds: bool, problem: &str| {
            let (name, environment) = (&resource.key.name, &resource.key.environment);
            problems
                .extend((!holds).then(|| format!("resource {name} of {environment} {problem}")));
        };
        let environment = state.environments.get(&resource.key.environment);
        require(environment.is_some(), "has no environment");
        let build = state.builds.get(&resource.definition.build);
        require(build.is_some(), "has no build");
        // A resource has a volume if and only if its type keeps data.
        let keeps_data = resource.definition.keeps_data();
        let data = resource.data(state);
        require(
            data.is_some() == keeps_data,
            "lacks its volume or needs none",
        );
        let unshared = resource.primary.volume.is_none_or(|id| volumes.insert(id));
        require(unshared, "shares its volume");
        let Some(process) = &resource.primary.process else {
            continue;
        };
        let id = process.id;
        let is_id_in_use = state.frontends.contains_key(&id) || state.jobs.get(id).is_some();
        let is_unique = id.0 < state.next_id && !is_id_in_use && processes.insert(id);
        require(is_unique, "has a process id that is not unique");
        require(state.nodes.contains_key(&process.node), "has no node");
        require(!resource.needs_password(), "runs without a password");
        let is_on_data_node = data.is_none_or(|volume| volume.node == Some(process.node));
        let stopping = process.stop_reason.is_some();
        require(
            is_on_data_node || stopping,
            "runs on a node without its data",
        );
    }
    for (key, loaded) in &state.loaded {
        let declared = loaded
            .manifest
            .built_in_resources(&loaded.variables)
            .count();
        let existing = Dependencies::of_loaded(key, loaded).all(state).count();
        if loaded.status.wants_frontends() && existing < declared {
            problems.push(format!("release {} lacks a resource", key.release));
        }
    }
}
