//! The invariants of volumes.

use std::collections::BTreeSet;

use crate::{State, data::volume::Kind, process::frontend::Desired, rules::mounts};

/// Adds a description of each violated invariant to `problems`.
pub(crate) fn violations(state: &State, problems: &mut Vec<String>) {
    let mut names = BTreeSet::new();
    for (id, volume) in &state.volumes {
        if id.0 >= state.next_id || state.discarded_volumes.contains_key(id) {
            problems.push(format!("volume {id} has an id that is not unique"));
        }
        if !state.environments.contains_key(&volume.environment) {
            problems.push(format!("volume {id} has no environment"));
        }
        if let Some(size) = &volume.size {
            let enforced = size.enforced_bytes().unwrap_or(size.bytes);
            if enforced > size.bytes || size.growth().is_some() != (enforced < size.bytes) {
                problems.push(format!("volume {id} has an inconsistent size"));
            }
        }
        // Services find their volumes by name, so these names must be unique in an environment.
        // Volumes of the kind `PerNode` share a name, which must be unique only on each node.
        let node = volume.node.filter(|_| volume.kind == Kind::PerNode);
        if volume.kind.is_of_services() && !names.insert((&volume.environment, &volume.name, node))
        {
            problems.push(format!("volume {id} has the name of another"));
        }
    }
    for (id, kept) in &state.kept_volumes {
        let is_listed_twice =
            state.volumes.contains_key(id) || state.discarded_volumes.contains_key(id);
        if id.0 >= state.next_id || is_listed_twice || kept.volume.node.is_none() {
            problems.push(format!("kept volume {id} is in use, deleted or on no node"));
        }
        let build = kept.resource.as_ref().map(|(it, _)| &it.build);
        let has_build = build.is_some_and(|build| state.builds.contains_key(build));
        if has_build != (kept.volume.kind == Kind::Resource) && kept.volume.attachment.is_none() {
            problems.push(format!("kept volume {id} lacks its definition or build"));
        }
    }
    let mut found = BTreeSet::new();
    let kept = state.kept_volumes.values().map(|kept| &kept.volume);
    for volume in state.volumes.values().chain(kept) {
        let from = volume.attachment.as_ref().map(|it| (volume.node, &it.from));
        if from.is_some_and(|from| !found.insert(from)) {
            problems.push(format!("volume {} has the directory of another", volume.id));
        }
    }
    for (key, loaded) in state
        .loaded
        .iter()
        .filter(|(_, it)| it.status.wants_frontends())
    {
        let names = loaded.manifest.data_names(&loaded.variables);
        let data = names
            .iter()
            .map(|it| state.current_source(&key.environment, it));
        if data.collect::<BTreeSet<_>>().len() < names.len() {
            problems.push(format!(
                "release {} has two names for the same data",
                key.release
            ));
        }
    }
    // A discarded volume is listed until its node confirms that it has deleted the data.
    for (id, node) in &state.discarded_volumes {
        if !state.nodes.contains_key(node) {
            problems.push(format!("volume {id} waits for a removed node"));
        }
    }
    for frontend in state.frontends.values() {
        let manifest = state.loaded.get(&frontend.loaded).map(|l| &l.manifest);
        let service = manifest.and_then(|manifest| manifest.services.get(&frontend.service));
        let (Some(manifest), Some(service)) = (manifest, service) else {
            continue;
        };
        let key = &frontend.loaded;
        let mounts = mounts::resolve(state, key, manifest, &frontend.service, frontend.node);
        if frontend.desired != Desired::Stop && mounts.len() != service.runtime.mounts.len() {
            problems.push(format!("{} lacks a volume", frontend.name()));
        }
    }
}
