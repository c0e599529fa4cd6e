//! Which nodes may connect to the processes of each environment.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use imbl::OrdMap;

use crate::{
    State,
    cluster::network::Callers,
    ids::{EnvironmentKey, NodeId},
    maps::{changed_values, changes},
    rules::allow,
};

/// [`NodeTable::callers`](crate::cluster::network::NodeTable::callers) of all nodes.
#[derive(Debug, Default)]
pub struct CallerTables {
    state: State,
    /// The nodes with a process of each environment.
    hosts: BTreeMap<EnvironmentKey, BTreeSet<NodeId>>,
    /// For each environment with `allow`, those that it names.
    allowed: BTreeMap<EnvironmentKey, BTreeSet<EnvironmentKey>>,
    tables: BTreeMap<NodeId, OrdMap<Arc<str>, Arc<Callers>>>,
}

impl CallerTables {
    #[must_use]
    pub fn of(&self, node: NodeId) -> OrdMap<Arc<str>, Arc<Callers>> {
        self.tables.get(&node).cloned().unwrap_or_default()
    }

    /// Follows the state. Returns the nodes whose tables may have changed.
    pub fn update(&mut self, new: &State) -> BTreeSet<NodeId> {
        let old = std::mem::replace(&mut self.state, new.clone());
        let allowed_before = std::mem::take(&mut self.allowed);
        for export in allow::exports(new) {
            let callers = self
                .allowed
                .entry(export.release.environment.clone())
                .or_default();
            callers.extend(export.callers(new).cloned());
        }
        let mut changed: BTreeSet<_> = changes(&old.by_loaded, &new.by_loaded)
            .map(|(key, _)| &key.environment)
            .collect();
        changed.extend(
            old.jobs
                .changed_in(&new.jobs)
                .map(|it| &it.spec.environment),
        );
        changed
            .extend(changed_values(&old.resources, &new.resources).map(|it| &it.key.environment));
        changed.extend(
            changes(&old.environments, &new.environments)
                .map(|(key, _)| key)
                .filter(|key| old.stored_key(key) != new.stored_key(key)),
        );
        let exporters = allowed_before
            .iter()
            .chain(&self.allowed)
            .filter(|(key, callers)| {
                allowed_before.get(key) != self.allowed.get(key)
                    || callers.iter().any(|it| changed.contains(it))
            });
        changed.extend(exporters.map(|(key, _)| key).collect::<Vec<_>>());

        // All removals come first, because a renamed app keeps its name in the tables.
        let mut affected = BTreeSet::new();
        for key in &changed {
            let name = old.stored_key(key).to_string();
            for node in self.hosts.remove(key).unwrap_or_default() {
                self.tables.entry(node).or_default().remove(name.as_str());
                affected.insert(node);
            }
            self.hosts
                .extend(Some(((*key).clone(), hosts(new, key))).filter(|(_, it)| !it.is_empty()));
        }
        for key in changed {
            let environments = self.allowed.get(key).into_iter().flatten().chain([key]);
            let nodes = environments
                .filter_map(|it| self.hosts.get(it))
                .flatten()
                .copied()
                .collect();
            let (name, callers) = (
                Arc::<str>::from(new.stored_key(key).to_string()),
                Arc::new(Callers { nodes }),
            );
            for node in self.hosts.get(key).into_iter().flatten() {
                self.tables
                    .entry(*node)
                    .or_default()
                    .insert(name.clone(), callers.clone());
                affected.insert(*node);
            }
        }
        self.tables.retain(|_, table| !table.is_empty());
        affected
    }
}

/// Lost and stopping processes count, because they may still have connections.
fn hosts(state: &State, key: &EnvironmentKey) -> BTreeSet<NodeId> {
    let frontends = state.frontends_in_environment(key);
    let resources = state
        .resources_of(key)
        .flat_map(|it| it.instances())
        .flat_map(|it| &it.process);
    let jobs = state.jobs.active_in(key).filter_map(|it| it.node);
    frontends
        .map(|it| it.node)
        .chain(resources.map(|it| it.node))
        .chain(jobs)
        .collect()
}
