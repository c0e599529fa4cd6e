//! The key `allow`, which opens a service or resource to other environments.

use derive_more::Display;

use super::Manifest;
use crate::ids::{EnvironmentKey, ResourceName, ServiceName};

/// The maximum number of entries of one `allow`.
pub const MAX_ALLOWED: usize = 64;

/// A service or resource of a manifest.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Display)]
pub enum Endpoint {
    #[display("service {_0}")]
    Service(ServiceName),
    #[display("resource {_0}")]
    Resource(ResourceName),
}

impl Endpoint {
    /// Returns the first label of its host names.
    #[must_use]
    pub fn label(&self) -> String {
        match self {
            Self::Service(name) => name.to_string(),
            Self::Resource(name) => name.host(),
        }
    }
}

/// Whether an entry of `allow`, which is `APP` or `APP/ENVIRONMENT`, includes `caller`.
#[must_use]
pub fn allows(entry: &str, caller: &EnvironmentKey) -> bool {
    match entry.split_once('/') {
        Some((app, name)) => app == caller.app.as_str() && name == caller.name.as_str(),
        None => entry == caller.app.as_str(),
    }
}

impl Manifest {
    /// Returns the services and resources that have `allow`, with its entries.
    pub fn allow_lists(&self) -> impl Iterator<Item = (Endpoint, &[String])> {
        let services = self.services.iter().filter(|(_, it)| !it.allow.is_empty());
        let services = services.map(|(name, it)| (Endpoint::Service(name.clone()), &it.allow[..]));
        let resources = self.resources.iter().filter(|(_, it)| !it.allow.is_empty());
        services
            .chain(resources.map(|(name, it)| (Endpoint::Resource(name.clone()), &it.allow[..])))
    }
}
