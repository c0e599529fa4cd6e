//! Invariants of resources, such as databases, that fleet runs for an environment.

use std::collections::BTreeSet;

use crate::{
    State,
    data::volume::{Kind, Volume},
    process::replication::Mode,
    state::dependencies::Dependencies,
};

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
        let (replication, standby) = (
            &resource.replication,
            resource.replication.standby.data(state),
        );
        require(
            standby.is_some() || matches!(replication.mode, Mode::Alone | Mode::Promoting),
            "depends on a standby that it lacks",
        );
        let is_apart =
            |it: &Volume| it.kind == Kind::Standby && it.node != resource.primary.data_node(state);
        require(
            standby.is_none_or(|it| resource.is_durable() && is_apart(it)),
            "has a misplaced standby",
        );
        for instance in resource.instances() {
            require(
                instance.volume.is_none_or(|id| volumes.insert(id)),
                "shares its volume",
            );
            let Some(process) = &instance.process else {
                continue;
            };
            let id = process.id;
            let is_id_in_use = state.frontends.contains_key(&id) || state.jobs.get(id).is_some();
            let is_unique = id.0 < state.next_id && !is_id_in_use && processes.insert(id);
            require(is_unique, "has a process id that is not unique");
            require(state.nodes.contains_key(&process.node), "has no node");
            require(!resource.needs_password(), "runs without a password");
            let is_on_data_node = instance
                .data(state)
                .is_none_or(|volume| volume.node == Some(process.node));
            require(
                is_on_data_node || process.stop_reason.is_some(),
                "runs on a node without its data",
            );
        }
    }
    for volume in state
        .volumes
        .values()
        .filter(|it| it.kind == Kind::Standby && !volumes.contains(&it.id))
    {
        problems.push(format!("volume {} has no standby", volume.id));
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
