//! Finds the workers whose orders a change of the state may affect, at a cost that follows the size of
//! the change. It may name more than necessary, because each session compares with what it has sent.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    State,
    ids::{EnvironmentKey, FrontendId, NodeId},
    maps::{changed_values, changes},
    process::frontend::{Desired, Frontend},
    rules::allow::Export,
};

/// The parts of a worker's orders that must be derived again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outdated {
    /// Frontends, jobs and resources, including those that have left the node.
    pub processes: BTreeSet<FrontendId>,
    pub builds: bool,
    pub volumes: bool,
}

impl Outdated {
    /// Returns everything that a node has.
    #[must_use]
    pub fn all(state: &State, node: NodeId) -> Self {
        let frontends = state.frontends_on(node).map(|it| it.id);
        let jobs = state.jobs.active_on(node).map(|it| it.id);
        let resources = state.resources_on(node).map(|(_, it)| it.id);
        Self {
            processes: frontends.chain(jobs).chain(resources).collect(),
            builds: true,
            volumes: true,
        }
    }

    pub fn add(&mut self, other: &Self) {
        self.processes.extend(&other.processes);
        self.builds |= other.builds;
        self.volumes |= other.volumes;
    }
}

/// `exports` are those of both states.
#[must_use]
pub fn between<'a>(
    old: &'a State,
    new: &'a State,
    exports: impl Iterator<Item = &'a Export>,
) -> BTreeMap<NodeId, Outdated> {
    let mut search = Search {
        old,
        new,
        environments: BTreeMap::new(),
        nodes: BTreeMap::new(),
    };
    search.compare_processes();
    search.compare_environments();
    search.add_importers(exports);
    search.add_callers();
    search.compare_volumes();
    for node in changed_values(&old.builds, &new.builds).filter_map(|it| it.pending_step()?.node) {
        search.nodes.entry(node).or_default().builds = true;
    }
    search.nodes
}

/// What has changed in an environment.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Extent {
    /// Only the frontends to which the connections to its services lead.
    Targets,
    Anything,
}

struct Search<'a> {
    old: &'a State,
    new: &'a State,
    environments: BTreeMap<&'a EnvironmentKey, Extent>,
    nodes: BTreeMap<NodeId, Outdated>,
}

impl<'a> Search<'a> {
    fn add_environment(&mut self, key: &'a EnvironmentKey, extent: Extent) {
        let known = self.environments.entry(key).or_insert(extent);
        *known = extent.max(*known);
    }

    fn add_processes(&mut self, all: impl IntoIterator<Item = (NodeId, FrontendId)>) {
        for (node, id) in all {
            self.nodes.entry(node).or_default().processes.insert(id);
        }
    }

    fn compare_processes(&mut self) {
        let (old, new) = (self.old, self.new);
        for (_, both) in changes(&old.frontends, &new.frontends) {
            let [before, after] = both.map(|it| {
                it.map(|it: &Frontend| {
                    (
                        it.node,
                        &it.loaded,
                        it.desired == Desired::Stop,
                        it.has_long_grace,
                    )
                })
            });
            for frontend in both.into_iter().flatten() {
                self.add_environment(&frontend.loaded.environment, Extent::Targets);
                self.add_processes((before != after).then_some((frontend.node, frontend.id)));
            }
        }
        for job in old.jobs.changed_in(&new.jobs) {
            self.add_environment(&job.spec.environment, Extent::Targets);
            self.add_processes(job.node.map(|node| (node, job.id)));
        }
        // The users of a mirror's sources are fenced.
        let items = changed_values(&old.mirrors, &new.mirrors).flat_map(|it| &it.items);
        let sources = items.flat_map(|it| [old, new].map(|state| state.volumes.get(&it.source)));
        let replaced = changed_values(&old.volumes, &new.volumes);
        let replaced = replaced.filter(|it| old.mirror_of(it.id).is_some());
        for source in sources.flatten().chain(replaced) {
            self.add_environment(&source.environment, Extent::Anything);
            if let Some(node) = source.node {
                self.nodes.entry(node).or_default().volumes = true;
            }
        }
        for resource in changed_values(&old.resources, &new.resources) {
            self.add_environment(&resource.key.environment, Extent::Anything);
            self.add_processes(
                resource
                    .instances()
                    .flat_map(|it| &it.process)
                    .map(|it| (it.node, it.id)),
            );
        }
    }

    fn compare_environments(&mut self) {
        let (old, new) = (self.old, self.new);
        let of_cluster = new
            .loaded
            .keys()
            .map(|it| &it.environment)
            .chain(new.environments.keys());
        let of_cluster = (old.cluster != new.cluster || old.format != new.format)
            .then_some(of_cluster)
            .into_iter()
            .flatten();
        let of_apps = changes(&old.apps, &new.apps).flat_map(|(app, _)| new.environments_of(app));
        let changed = changed_values(&old.environments, &new.environments);
        for key in changed.chain(of_apps).map(|it| &it.key).chain(of_cluster) {
            self.add_environment(key, Extent::Anything);
        }
        for (key, both) in changes(&old.loaded, &new.loaded) {
            let [before, after] =
                both.map(|it| it.map(|it| (&it.build, &it.manifest, &it.variables)));
            let mut services = both.into_iter().flatten().flat_map(|it| it.desired.keys());
            let is_same = before == after
                && services.all(|it| {
                    old.is_autoscaled(key, it) == new.is_autoscaled(key, it)
                        && old.essential_count(key, it) == new.essential_count(key, it)
                });
            self.add_environment(
                &key.environment,
                if is_same {
                    Extent::Targets
                } else {
                    Extent::Anything
                },
            );
        }
        let rollouts = changes(&old.rollouts, &new.rollouts).map(|(key, _)| key);
        for key in changes(&old.route_changes, &new.route_changes)
            .map(|(key, _)| key)
            .chain(rollouts)
        {
            self.add_environment(key, Extent::Targets);
        }
    }

    fn add_importers(&mut self, exports: impl Iterator<Item = &'a Export>) {
        // The meaning of a short host name depends on all environments of the exporting app.
        let apps: BTreeSet<_> = self.environments.keys().map(|key| &key.app).collect();
        for export in exports.filter(|it| apps.contains(&it.release.environment.app)) {
            for key in export
                .callers(self.new)
                .chain([&export.release.environment])
            {
                self.add_environment(key, Extent::Anything);
            }
        }
    }

    /// Adds the processes of the changed environments, except frontends that cannot notice the change.
    fn add_callers(&mut self) {
        let (state, environments) = (self.new, std::mem::take(&mut self.environments));
        for (environment, extent) in &environments {
            for (key, loaded) in state.loaded_in(environment) {
                let services = &loaded.manifest.services;
                let callers = services.iter().filter(|(name, service)| {
                    *extent == Extent::Anything
                        || !service.links.is_empty()
                        || services.len() > 1 && state.has_own_network(key, name)
                });
                let callers: BTreeSet<_> = callers.map(|(name, _)| name).collect();
                if !callers.is_empty() {
                    let frontends = state
                        .frontends_of(key)
                        .filter(|it| callers.contains(&it.service));
                    self.add_processes(frontends.map(|it| (it.node, it.id)));
                }
            }
        }
        let jobs = state
            .jobs
            .active()
            .filter(|it| environments.contains_key(&it.spec.environment));
        self.add_processes(jobs.filter_map(|it| Some((it.node?, it.id))));
        let resources = state
            .resource_processes()
            .filter(|(it, _)| environments.contains_key(&it.key.environment));
        self.add_processes(resources.map(|(_, it)| (it.node, it.id)));
    }

    fn compare_volumes(&mut self) {
        let (old, new) = (self.old, self.new);
        // The label of a volume describes its resource and the cluster, and an export lists the workers.
        let owners: BTreeSet<_> = changed_values(&old.resources, &new.resources)
            .map(|it| &it.key.environment)
            .collect();
        let exports = !old.nodes.ptr_eq(&new.nodes) || old.moves != new.moves;
        let cluster = old.cluster != new.cluster;
        let dependent = new
            .volumes
            .values()
            .chain(new.kept_volumes.values().map(|it| &it.volume))
            .filter(|it| {
                cluster || exports && it.nfs_directory.is_some() || owners.contains(&it.environment)
            });
        let kept = changed_values(&old.kept_volumes, &new.kept_volumes).map(|it| &it.volume);
        let volumes = changed_values(&old.volumes, &new.volumes)
            .chain(kept)
            .chain(dependent);
        for node in volumes.flat_map(|it| &it.node).chain(changed_values(
            &old.discarded_volumes,
            &new.discarded_volumes,
        )) {
            self.nodes.entry(*node).or_default().volumes = true;
        }
    }
}
