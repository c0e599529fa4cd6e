//! Finds resources, their processes, and the releases and jobs that use them.
//!
//! A temporary resource exists only while a snapshot is restored or verified. Users do not see it.

use super::State;
use crate::{
    Rejection,
    data::{
        resource::{Process, Resource, ResourceKey},
        restore::Stage,
    },
    ids::{BuildId, EnvironmentKey, FrontendId, LoadedKey, NodeId, ServiceName},
    rejection::Code,
    state::dependencies::Dependencies,
};

impl State {
    /// Returns the resources of an environment in the order of their names, including temporary
    /// ones.
    pub fn resources_of<'a>(
        &'a self,
        environment: &'a EnvironmentKey,
    ) -> impl Iterator<Item = &'a Resource> {
        let all = self.resources.values();
        all.filter(move |resource| resource.key.environment == *environment)
    }

    /// Returns the resources of an environment that are not temporary.
    pub fn visible_resources<'a>(
        &'a self,
        environment: &'a EnvironmentKey,
    ) -> impl Iterator<Item = &'a Resource> {
        self.resources_of(environment).filter(|r| !r.temporary)
    }

    /// Returns a resource, or a rejection if it does not exist or is temporary.
    pub fn resource(&self, key: &ResourceKey) -> Result<&Resource, Rejection> {
        let found = self.resources.get(key).filter(|r| !r.temporary);
        found.ok_or_else(|| {
            let names = self.visible_resources(&key.environment);
            let names = names.map(|resource| resource.key.name.as_str());
            let kind = format!("resource of {}", key.environment);
            let unknown =
                Rejection::unknown(Code::UnknownResource, &kind, key.name.as_str(), names);
            match self.advice_for_service(&key.environment, key.name.as_str()) {
                Some(advice) => unknown.hint(advice),
                None => unknown.hint_if_none("list them: fleet resources".to_owned()),
            }
        })
    }

    pub fn resource_processes(&self) -> impl Iterator<Item = (&Resource, &Process)> {
        let all = self.resources.values();
        all.flat_map(|resource| resource.processes().map(move |process| (resource, process)))
    }

    /// Returns the resources that have a process on `node`.
    pub fn resources_on(&self, node: NodeId) -> impl Iterator<Item = (&Resource, &Process)> {
        let all = self.resource_processes();
        all.filter(move |(_, process)| process.node == node)
    }

    /// Returns the resource whose process has this id. Such processes and frontends share one range
    /// of ids.
    #[must_use]
    pub fn resource_process(&self, id: FrontendId) -> Option<(&Resource, &Process)> {
        if self.frontends.contains_key(&id) {
            return None;
        }
        self.resource_processes().find(|(_, p)| p.id == id)
    }

    /// Returns the services of loaded releases that are connected to a resource.
    pub fn services_using<'a>(
        &'a self,
        key: &'a ResourceKey,
    ) -> impl Iterator<Item = (&'a LoadedKey, &'a ServiceName)> {
        self.loaded_in(&key.environment)
            .filter(|(_, loaded)| loaded.status.wants_frontends())
            .filter_map(move |(loaded_key, loaded)| {
                let mut names = loaded.manifest.built_in_resources(&loaded.variables);
                let (name, _) = names.find(|(name, _)| self.is_name_of(name, key))?;
                Some((loaded_key, loaded, name))
            })
            .flat_map(|(loaded_key, loaded, name)| {
                let services = loaded.manifest.services.keys();
                let bound = services.filter(|service| loaded.manifest.binds(service, name));
                bound.map(move |service| (loaded_key, service))
            })
    }

    /// Whether the frontends of a service are containers with a network namespace of their own.
    #[must_use]
    pub fn has_own_network(&self, key: &LoadedKey, service: &ServiceName) -> bool {
        let build = self.loaded.get(key).and_then(|l| self.builds.get(&l.build));
        build.is_some_and(|build| build.has_own_network(service))
    }

    /// Whether a service reaches its resources by a name or a local port, which stay the same when
    /// their addresses change.
    pub(crate) fn follows_resources(&self, key: &LoadedKey, service: &ServiceName) -> bool {
        !self.replays_open_network() || self.has_own_network(key, service)
    }

    /// Describes a release or job that needs a resource.
    #[must_use]
    pub fn user_of_resource(&self, key: &ResourceKey) -> Option<String> {
        let needs = |needed: Dependencies<'_>| needed.all(self).any(|r| r.key == *key);
        let release = self.loaded_in(&key.environment).find(|(key, loaded)| {
            loaded.status.wants_frontends() && needs(Dependencies::of_loaded(key, loaded))
        });
        if let Some((key, _)) = release {
            return Some(format!("release {}", self.release_label(&key.release)));
        }
        let mut jobs = self.jobs.active_in(&key.environment);
        let job = jobs.find(|job| job.dependencies(self).is_some_and(needs))?;
        Some(format!("job {}", job.name()))
    }

    /// Returns the builds whose images a resource, snapshot or kept volume needs, each with a
    /// description of what needs it.
    pub(crate) fn builds_with_needed_images(&self) -> impl Iterator<Item = (&BuildId, String)> {
        let of_snapshots = self.builds_of_snapshots();
        let of_snapshots = of_snapshots.map(|(id, s)| (id, format!("snapshot {}", s.name)));
        let of_resources = self.resources.values().flat_map(|resource| {
            let ResourceKey { environment, name } = &resource.key;
            let definitions = std::iter::once(&resource.definition)
                .chain(&resource.fallback)
                .chain(resource.processes().filter_map(|it| it.outdated.as_deref()))
                .chain(resource.archives.all.iter().map(|it| &it.definition));
            definitions.map(move |d| (&d.build, format!("resource {name} of {environment}")))
        });
        let of_kept = self.kept_volumes.iter().filter_map(|(id, kept)| {
            let (definition, _) = kept.resource.as_ref()?;
            Some((
                &definition.build,
                format!("kept {} (id {id})", kept.source()),
            ))
        });
        let of_services = self.loaded.iter().flat_map(|(key, loaded)| {
            loaded
                .kept_images
                .iter()
                .map(move |(name, id)| (id, format!("service {name} of {}", key.environment)))
        });
        let items = self
            .restores
            .values()
            .filter(|it| it.is_running())
            .flat_map(|it| &it.items);
        let of_restores = items.flat_map(|item| {
            let loaded = match &item.stage {
                Stage::Loaded {
                    resource: Some((definition, _)),
                    ..
                } => Some(definition),
                _ => None,
            };
            loaded
                .into_iter()
                .chain(item.definition())
                .map(|it| (&it.build, format!("the restore of {}", item.source)))
        });
        of_resources
            .chain(of_snapshots)
            .chain(of_restores)
            .chain(of_kept)
            .chain(of_services)
    }
}
