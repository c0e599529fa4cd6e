//! Where each variable of a service comes from (docs/reference/deploying.md has the precedence).

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Manifest, Variables,
    interpolate::{substitute, variable_names_in},
    template,
};
use crate::ids::{ResourceName, ServiceName};

/// What provides the value of a variable.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Origin {
    /// An entry of the service's `resources`.
    Resource(ResourceName),
    /// The service's `variables`, which the environment does not override.
    Manifest,
    /// The variable of that name in the release.
    Environment,
    /// An entry of the service's `links`.
    Link(ServiceName),
    /// `NAME=default`, or an entry of `defaults`.
    Default,
}

/// A variable that a service receives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceVariable {
    pub origin: Origin,
    /// `None` for resources and links, whose values depend on the cluster.
    pub value: Option<String>,
    /// The variables of the release, set or not, that the value is made from.
    pub uses: BTreeSet<String>,
}

impl Manifest {
    /// Returns the variables of a service, without those of its image and the system variables.
    /// The manifest must not be interpolated.
    #[must_use]
    pub fn origins(
        &self,
        name: &ServiceName,
        variables: &Variables,
        has_own_network: bool,
    ) -> BTreeMap<String, ServiceVariable> {
        let mut all = BTreeMap::new();
        let Some(service) = self.services.get(name) else {
            return all;
        };
        let (declared, options) = (self.declared_for(service), &service.runtime.container);
        for (name, mut value) in self.variables_of(name, variables) {
            let default = self.defaults.get(&name);
            let default = default.filter(|_| options.optional_variables.contains(&name));
            let (origin, uses) = if let Some(text) = options.variables.get(&name) {
                (Origin::Manifest, self.template_uses(text, variables))
            } else if variables.contains_key(name.as_str()) {
                (Origin::Environment, [name.clone()].into())
            } else if let Some(text) = default {
                (Origin::Default, self.template_uses(text, variables))
            } else if let Some(Some(text)) = declared.get(name.as_str()) {
                value = substitute(text, variables);
                (
                    Origin::Default,
                    variable_names_in(text).map(str::to_owned).collect(),
                )
            } else {
                (Origin::Default, BTreeSet::new())
            };
            let value = Some(value);
            all.insert(
                name,
                ServiceVariable {
                    origin,
                    value,
                    uses,
                },
            );
        }
        let supplied = |origin, uses| ServiceVariable {
            origin,
            value: None,
            uses,
        };
        for (target, name) in service.link_variables() {
            if has_own_network && !variables.contains_key(name.as_str()) || !all.contains_key(&name)
            {
                all.insert(
                    name,
                    supplied(Origin::Link(target.clone()), BTreeSet::new()),
                );
            }
        }
        for (resource, binding) in self.bindings(name) {
            for (name, _) in binding.variables() {
                // The URL makes the resource external, and then the user can set its other values.
                let mut uses = BTreeSet::from([resource.url_variable()]);
                uses.extend(resource.external_url(variables).map(|_| name.clone()));
                all.insert(name, supplied(Origin::Resource(resource.clone()), uses));
            }
        }
        all
    }

    /// Includes the names in the `defaults` that stand in for unset variables.
    fn template_uses(&self, text: &str, variables: &Variables) -> BTreeSet<String> {
        let direct = BTreeSet::from_iter(template::names(text));
        let unset = direct.iter().filter(|name| !variables.contains_key(**name));
        let defaults = unset.filter_map(|name| self.defaults.get(*name));
        let indirect = defaults.flat_map(|text| template::names(text));
        indirect
            .chain(direct.iter().copied())
            .map(str::to_owned)
            .collect()
    }
}
