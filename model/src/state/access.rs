//! Queries about whitelists.

use crate::{
    State, app::environment::Environment, builtin::ALLOW_ALL, ids::EnvironmentKey, network::Network,
};

impl State {
    /// Returns the environments that use the whitelist `name`.
    pub fn environments_with_whitelist<'a>(
        &'a self,
        name: &'a str,
    ) -> impl Iterator<Item = &'a EnvironmentKey> {
        let all = self.environments.values();
        all.filter(move |environment| environment.settings.whitelist == name)
            .map(|environment| &environment.key)
    }

    /// Returns the networks that may reach an environment, or `None` if all may. A missing
    /// whitelist denies all clients.
    #[must_use]
    pub fn allowed_networks(&self, environment: &Environment) -> Option<Vec<Network>> {
        let name = environment.settings.whitelist.as_str();
        if name == ALLOW_ALL {
            return None;
        }
        let rules = self.whitelists.get(name).map(|list| &list.rules);
        Some(rules.into_iter().flatten().copied().collect())
    }
}
