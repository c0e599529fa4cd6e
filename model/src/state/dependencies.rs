//! The resources of a release, and the variables that its services receive for them.
//!
//! An instance is the server that fleet runs for a resource. A resource is external, and needs no
//! instance, if the user has set its URL in a variable.

use std::collections::BTreeSet;

use crate::{
    State,
    app::environment::Loaded,
    data::resource::credentials::Credentials,
    data::resource::{Resource, ResourceName},
    data::snapshot::{SourceKind, SourceName},
    data::volume::Volume,
    ids::{EnvironmentKey, LoadedKey, ServiceName},
    manifest::{Manifest, Service, Variables},
    port::TransportPort,
    process::assignment::{LocalVariable, ProcessVariables},
};

/// Marks the places of a loopback port in a value. No template or generated credential contains it.
pub(crate) const PORT_MARK: &str = "\0";

impl Manifest {
    /// Returns the resources and volumes of a release with these variables, as it names them.
    pub(crate) fn data_names(&self, variables: &Variables) -> BTreeSet<SourceName> {
        let resources = self.built_in_resources(variables);
        let resources = resources.map(|(name, _)| (SourceKind::Resource, name.as_str()));
        let volumes = self.services.values().flat_map(Service::volumes);
        let all = resources.chain(volumes.map(|(name, _)| (SourceKind::Volume, name)));
        all.map(|(kind, name)| SourceName::new(kind, name))
            .collect()
    }
}

/// What determines the resources of a release.
#[derive(Clone, Copy, Debug)]
pub struct Dependencies<'a> {
    pub environment: &'a EnvironmentKey,
    pub manifest: &'a Manifest,
    pub variables: &'a Variables,
}

impl<'a> Dependencies<'a> {
    #[must_use]
    pub fn of_loaded(key: &'a LoadedKey, loaded: &'a Loaded) -> Self {
        Self {
            environment: &key.environment,
            manifest: &loaded.manifest,
            variables: &loaded.variables,
        }
    }

    /// Returns the instances that the release declares, and those of its converted services.
    pub fn all(self, state: &'a State) -> impl Iterator<Item = &'a Resource> {
        let converted = state.converted(self.environment, self.manifest);
        self.named(state)
            .map(|(_, resource)| resource)
            .chain(converted.map(|(_, resource)| resource))
    }

    /// Returns the instances with their names in the manifest, which can be former names.
    pub fn named(self, state: &'a State) -> impl Iterator<Item = (&'a ResourceName, &'a Resource)> {
        let built_in = self.manifest.built_in_resources(self.variables);
        built_in.filter_map(move |(name, _)| {
            Some((name, state.declared_resource(self.environment, name)?))
        })
    }

    /// Returns the instances that are not ready, of the release or of one of its services.
    pub fn awaited(
        self,
        state: &'a State,
        service: Option<&'a ServiceName>,
    ) -> impl Iterator<Item = &'a Resource> {
        let declared = self.named(state).map(move |(name, resource)| {
            (
                service.is_none_or(|it| self.manifest.binds(it, name)),
                resource,
            )
        });
        let spec = service.and_then(|it| self.manifest.services.get(it));
        let converted =
            state
                .converted(self.environment, self.manifest)
                .map(move |(name, resource)| {
                    (
                        spec.is_none_or(|it| it.runtime.lifetime.depends_on.contains_key(name)),
                        resource,
                    )
                });
        declared
            .chain(converted)
            .filter_map(move |(is_used, resource)| {
                // A growing volume may restart the server, which would interrupt a migration.
                let is_growing = resource.data(state).is_some_and(Volume::is_growing);
                // A release has not succeeded until its definition runs.
                let is_updating = service.is_none() && resource.primary.is_outdated();
                (is_used && (!resource.is_ready(state) || is_growing || is_updating))
                    .then_some(resource)
            })
    }

    /// Whether a service receives variables of an instance.
    pub(crate) fn binds_any(self, service: &ServiceName) -> bool {
        let mut bindings = self.manifest.bindings(service);
        bindings.any(|(name, _)| name.external_url(self.variables).is_none())
    }

    /// Sets the variables of the resources that a service uses. `by_name` is set for a container,
    /// which reaches a resource by host name instead of by a local port or its address.
    pub fn set_variables(
        self,
        state: &State,
        service: &ServiceName,
        by_name: bool,
        variables: &mut ProcessVariables,
    ) {
        for (name, binding) in self.manifest.bindings(service) {
            let external = name.external_url(self.variables);
            let instance = state.declared_resource(self.environment, name);
            let instance = instance.filter(|_| external.is_none());
            let built_in = || {
                let resource = instance?;
                if by_name {
                    return Some(resource.credentials_as(name));
                }
                if state.replays_open_network() {
                    return resource.credentials_by_address();
                }
                Some(resource.credentials_on_loopback(PORT_MARK))
            };
            let Some(credentials) = external.map(Credentials::from_url).or_else(built_in) else {
                continue;
            };
            for (variable, pieces) in binding.variables() {
                // With an external database, the user can set the other values too.
                let user_value = external
                    .and(self.variables.get(variable.as_str()))
                    .filter(|_| binding.template.is_none() || variable != name.url_variable());
                let value =
                    user_value.map_or_else(|| credentials.render(&pieces), ToString::to_string);
                let Some(resource) = instance.filter(|_| value.contains(PORT_MARK)) else {
                    variables.set(variable, value);
                    continue;
                };
                let local = LocalVariable {
                    destination: name.host(),
                    port: TransportPort::tcp(resource.definition.port),
                    parts: value.split(PORT_MARK).map(str::to_owned).collect(),
                };
                variables.set_local(variable, local);
            }
        }
    }
}
