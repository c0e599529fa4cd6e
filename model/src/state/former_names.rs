//! Resolves the names that resources and volumes had before a rename.
//!
//! A manifest cannot change after its build, so releases that are older than a rename still have the
//! former name. They find the data by it, whether they keep running or return in a rollback.

use super::State;
use crate::{
    data::resource::{Resource, ResourceKey},
    data::snapshot::{SourceKind, SourceName},
    ids::{EnvironmentKey, ResourceName, ServiceName},
    manifest::{Manifest, Service, Variables},
    process::job::Job,
};

impl State {
    /// Whether a resource, or a volume of services, has exactly this name.
    pub(crate) fn has_data(&self, key: &EnvironmentKey, kind: SourceKind, name: &str) -> bool {
        match kind {
            SourceKind::Resource => {
                let mut all = self.visible_resources(key);
                all.any(|resource| resource.key.name.as_str() == name)
            }
            SourceKind::Volume => {
                let mut all = self.volumes_of(key);
                all.any(|volume| volume.kind.is_of_services() && volume.name == name)
            }
        }
    }

    /// Returns the present name of the resource or volume that a manifest calls `name`.
    #[must_use]
    pub fn current_name<'a>(
        &'a self,
        key: &EnvironmentKey,
        kind: SourceKind,
        name: &'a str,
    ) -> &'a str {
        let environment = self.environments.get(key).into_iter();
        let mut renames = environment.flat_map(|environment| &environment.former_names);
        match renames.find(|(former, _)| (former.kind, former.name.as_str()) == (kind, name)) {
            Some((_, current))
                if self.has_data(key, kind, current) && !self.has_data(key, kind, name) =>
            {
                current
            }
            _ => name,
        }
    }

    /// Like [`Self::current_name`].
    pub(crate) fn current_source(&self, key: &EnvironmentKey, source: &SourceName) -> SourceName {
        SourceName::new(
            source.kind,
            self.current_name(key, source.kind, &source.name),
        )
    }

    /// Returns the resource that a manifest calls `name`.
    #[must_use]
    pub fn declared_resource(
        &self,
        key: &EnvironmentKey,
        name: &ResourceName,
    ) -> Option<&Resource> {
        let get = |name| self.resources.get(&ResourceKey::new(key, name));
        get(name.clone()).or_else(|| {
            let current = self.current_name(key, SourceKind::Resource, name.as_str());
            get(ResourceName::parse(current).ok()?)
        })
    }

    /// Whether `name` in a manifest stands for this resource.
    #[must_use]
    pub fn is_name_of(&self, name: &ResourceName, resource: &ResourceKey) -> bool {
        let current = self.current_name(&resource.environment, SourceKind::Resource, name.as_str());
        current == resource.name.as_str()
    }

    /// Whether a service receives the variables of this instance of a resource.
    pub(crate) fn connects(
        &self,
        manifest: &Manifest,
        variables: &Variables,
        service: &ServiceName,
        resource: &ResourceKey,
    ) -> bool {
        let mut names = manifest.built_in_resources(variables);
        names.any(|(name, _)| self.is_name_of(name, resource) && manifest.binds(service, name))
    }

    /// Whether a service mounts the volume whose present name is `volume`.
    #[must_use]
    pub fn mounts_volume(&self, key: &EnvironmentKey, service: &Service, volume: &str) -> bool {
        let mut mounted = service.volumes();
        mounted.any(|(name, _)| self.current_name(key, SourceKind::Volume, name) == volume)
    }

    /// Returns the jobs that are on a node and mount `volume`.
    pub(crate) fn jobs_mounting<'a>(
        &'a self,
        key: &'a EnvironmentKey,
        volume: &'a str,
    ) -> impl Iterator<Item = &'a Job> {
        self.jobs.active_in(key).filter(move |job| {
            let manifest = job.node.and_then(|_| job.manifest(self));
            let service = manifest
                .as_ref()
                .and_then(|manifest| manifest.services.get(&job.spec.service));
            service.is_some_and(|service| self.mounts_volume(key, service, volume))
        })
    }
}
