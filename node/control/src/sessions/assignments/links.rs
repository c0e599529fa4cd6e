//! Tracks the links that were sent to a worker, so that an assignment is sent again when its links
//! change.

use std::collections::{BTreeMap, BTreeSet};

use fleet_model::{
    State,
    ids::{FrontendId, NodeId},
    process::assignment::Link,
    rules::link::LinkGroup,
    state::dependencies::Dependencies,
};

/// The links that were last sent to a worker.
#[derive(Debug, Default)]
pub(super) struct SentLinks(BTreeMap<LinkGroup, GroupLinks>);

#[derive(Debug)]
struct GroupLinks {
    /// The version of the route table in which the environment's routes last changed. The links are
    /// computed again only when this version changes.
    route_version: Option<u64>,
    links: Vec<Link>,
    /// Whether the last update has changed `links`.
    changed: bool,
}

impl SentLinks {
    /// Returns the frontends and jobs on `node` whose links differ from those of the last call.
    pub(super) fn update(&mut self, state: &State, node: NodeId) -> BTreeSet<FrontendId> {
        let mut before = std::mem::take(&mut self.0);
        let frontends = state.frontends_on(node).map(|frontend| frontend.id);
        let all = frontends.chain(state.jobs.active_on(node).map(|job| job.id));
        all.filter(|id| {
            let Some(group) = link_group(state, *id) else {
                return false;
            };
            let sent = self.0.entry(group).or_insert_with_key(|group| {
                let version = state.route_changes.get(&group.release.environment);
                let route_version = version.copied();
                let (changed, links) = match before.remove(group) {
                    Some(sent) if sent.route_version == route_version => (false, sent.links),
                    sent => {
                        let links = links(state, group, *id).unwrap_or_default();
                        (sent.is_some_and(|sent| sent.links != links), links)
                    }
                };
                GroupLinks {
                    route_version,
                    links,
                    changed,
                }
            });
            sent.changed
        })
        .collect()
    }

    /// Returns the links of a frontend or job, as of the last update.
    pub(super) fn of(&self, state: &State, id: FrontendId) -> Vec<Link> {
        let sent = link_group(state, id).and_then(|group| self.0.get(&group));
        sent.map(|sent| sent.links.clone()).unwrap_or_default()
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

/// Returns the links of `group`, to which the frontend or job `id` belongs.
fn links(state: &State, group: &LinkGroup, id: FrontendId) -> Option<Vec<Link>> {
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
    let resources = Dependencies {
        environment: &group.release.environment,
        manifest: &manifest,
        variables,
    };
    let mut links = match build.has_own_network(&group.service) {
        true => resources.links(state, &group.service),
        false => Vec::new(),
    };
    links.extend(group.links(state, build, &manifest));
    Some(links)
}

#[cfg(test)]
mod tests;
