//! Tracks the destinations that were sent to a worker, so that an assignment is sent again when they
//! change.

use std::collections::{BTreeMap, BTreeSet};

use fleet_model::{
    State,
    ids::{EnvironmentKey, FrontendId, NodeId},
    route::link::{Connections, Inputs, LinkGroup},
    rules::allow,
    state::dependencies::Dependencies,
};

/// The connections that were last sent to a worker.
#[derive(Debug, Default)]
pub(super) struct SentLinks {
    /// The connections of a group are computed again only when the inputs of its environment change.
    inputs: BTreeMap<EnvironmentKey, Tracked<Inputs>>,
    groups: BTreeMap<LinkGroup, Tracked<Connections>>,
}

#[derive(Debug)]
struct Tracked<T> {
    value: T,
    /// Whether the last update has changed `value`.
    changed: bool,
}

impl SentLinks {
    /// Returns the frontends and jobs on `node` whose connections differ from those of the last call.
    pub(super) fn update(&mut self, state: &State, node: NodeId) -> BTreeSet<FrontendId> {
        let mut before = std::mem::take(self);
        let exports = allow::exports(state);
        let frontends = state.frontends_on(node).map(|frontend| frontend.id);
        let all = frontends.chain(state.jobs.active_on(node).map(|job| job.id));
        all.filter(|id| {
            let Some(group) = link_group(state, *id) else {
                return false;
            };
            let sent = self.groups.entry(group).or_insert_with_key(|group| {
                let key = &group.release.environment;
                let inputs = self.inputs.entry(key.clone()).or_insert_with(|| {
                    let (value, earlier) =
                        (Inputs::of(state, &exports, key), before.inputs.get(key));
                    let changed = earlier.is_none_or(|it| !value.is_unchanged_since(&it.value));
                    Tracked { value, changed }
                });
                let (changed, value) = match before.groups.remove(group) {
                    Some(sent) if !inputs.changed => (false, sent.value),
                    sent => {
                        let new = connections(state, &inputs.value, group, *id).unwrap_or_default();
                        // A frontend joins a new group when another release takes it over.
                        (sent.is_none_or(|sent| sent.value != new), new)
                    }
                };
                Tracked { value, changed }
            });
            sent.changed
        })
        .collect()
    }

    /// Returns the connections of a frontend or job, as of the last update.
    pub(super) fn of(&self, state: &State, id: FrontendId) -> Connections {
        let sent = link_group(state, id).and_then(|group| self.groups.get(&group));
        sent.map(|sent| sent.value.clone()).unwrap_or_default()
    }
}

fn link_group(state: &State, id: FrontendId) -> Option<LinkGroup> {
    Some(match state.frontends.get(&id) {
        Some(frontend) => LinkGroup {
            release: frontend.loaded.clone(),
            service: frontend.service.clone(),
            node: frontend.node,
            are_jobs: false,
        },
        None => {
            let job = state.jobs.get(id)?;
            LinkGroup {
                release: job.release_key(),
                service: job.spec.service.clone(),
                node: job.node?,
                are_jobs: true,
            }
        }
    })
}

/// Returns the connections of `group`, to which the frontend or job `id` belongs.
fn connections(
    state: &State,
    inputs: &Inputs,
    group: &LinkGroup,
    id: FrontendId,
) -> Option<Connections> {
    let (build, manifest, variables) = match state.loaded.get(&group.release) {
        Some(loaded) => {
            let build = state.builds.get(&loaded.build)?;
            (build, loaded.manifest.clone(), &loaded.variables)
        }
        None => {
            let job = state.jobs.get(id)?;
            let variables = &state.releases.get(&job.release)?.variables;
            (job.build(state)?, job.manifest(state)?, variables)
        }
    };
    let release = Dependencies {
        environment: &group.release.environment,
        manifest: &manifest,
        variables,
    };
    Some(group.connections(state, inputs, build, release))
}

#[cfg(test)]
mod tests;
