//! Tells servers from queue workers. A Compose file usually declares no ports for internal
//! services, so the manifest alone cannot.

use super::State;
use crate::{
    ids::{EnvironmentKey, LoadedKey, ServiceName},
    placement::service_spec,
};

impl State {
    /// Whether other processes can connect to a service. `None` if that is not known.
    #[must_use]
    pub fn accepts_connections(&self, key: &LoadedKey, service: &ServiceName) -> Option<bool> {
        let spec = service_spec(self, key, service)?;
        if spec.declared_ports().next().is_some() {
            Some(true)
        } else if spec.agent || self.has_own_network(key, service) {
            self.listens(key, service)
        } else {
            // Only the declared ports of a plain process can be reached.
            Some(false)
        }
    }

    /// Whether a frontend of the service, in any release, listens on a port that is not declared.
    #[must_use]
    pub fn is_undeclared_server(&self, key: &EnvironmentKey, service: &ServiceName) -> bool {
        self.loaded_in(key)
            .any(|(key, _)| self.listens(key, service) == Some(true))
    }

    fn listens(&self, key: &LoadedKey, service: &ServiceName) -> Option<bool> {
        let group = self.group(key, service)?;
        let wanted = group.ready().chain(group.not_healthy());
        wanted
            .filter_map(|id| self.frontends.get(&id)?.observed.listens)
            .max()
    }
}
