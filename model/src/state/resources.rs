//! Finds resources and their processes.

use super::State;
use crate::{
    ids::{EnvironmentKey, FrontendId, NodeId},
    resource::{Process, Resource},
};

impl State {
    /// Returns the resources of an environment by name, including temporary ones.
    pub fn resources_of<'a>(
        &'a self,
        environment: &'a EnvironmentKey,
    ) -> impl Iterator<Item = &'a Resource> {
        let all = self.resources.values();
        all.filter(move |resource| resource.key.environment == *environment)
    }

    /// Returns the resources that have a process, each with that process.
    pub fn resource_processes(&self) -> impl Iterator<Item = (&Resource, &Process)> {
        let all = self.resources.values();
        all.filter_map(|resource| Some((resource, resource.process.as_ref()?)))
    }

    /// Returns the resources that have a process on a node.
    pub fn resources_on(&self, node: NodeId) -> impl Iterator<Item = (&Resource, &Process)> {
        let all = self.resource_processes();
        all.filter(move |(_, process)| process.node == node)
    }

    /// Returns the resource whose process has this id.
    #[must_use]
    pub fn resource_process(&self, id: FrontendId) -> Option<(&Resource, &Process)> {
        self.resource_processes().find(|(_, p)| p.id == id)
    }
}
