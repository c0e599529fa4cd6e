//! Derives the [`Rank`] of each process.

use super::capacity;
use crate::{
    State,
    app::environment::LoadedStatus,
    ids::{EnvironmentKey, FrontendId, LoadedKey, ServiceName},
    process::rank::{Priority, Rank},
};

impl State {
    #[must_use]
    pub fn is_production(&self, key: &EnvironmentKey) -> bool {
        let environment = self.environments.get(key).filter(|it| it.preview.is_none());
        environment.is_some_and(|it| {
            matches!(
                key.name.as_str().split('-').next(),
                Some("prod" | "production")
            ) || it.settings.protected
                || self
                    .apps
                    .get(&key.app)
                    .is_some_and(|it| it.default_environment == key.name)
        })
    }

    /// Returns how many frontends of a service have an [essential](Rank::is_essential) rank.
    #[must_use]
    pub fn essential_count(&self, key: &LoadedKey, service: &ServiceName) -> u32 {
        let Some((loaded, environment)) = self
            .loaded
            .get(key)
            .zip(self.environments.get(&key.environment))
        else {
            return 0;
        };
        match loaded.status {
            LoadedStatus::Loading | LoadedStatus::Running => 0,
            _ if !self.is_production(&key.environment) => 0,
            _ if self.is_agent(key, service) => u32::MAX,
            _ => loaded.bounds(service, &environment.settings).min.max(1),
        }
    }

    #[must_use]
    pub fn rank(&self, key: &LoadedKey, service: &ServiceName, slot: u32) -> Rank {
        if slot > self.essential_count(key, service) {
            self.rank_in(&key.environment, Rank::Extra)
        } else if self.spec(key, service).is_some_and(|it| it.is_stateful()) {
            Rank::Data
        } else {
            Rank::Minimum
        }
    }

    /// Returns the priority of a frontend, a job or the process of a resource.
    #[must_use]
    pub fn priority(&self, id: FrontendId) -> Option<Priority> {
        let (rank, request) = if let Some(it) = self.frontends.get(&id) {
            (
                self.rank(&it.loaded, &it.service, it.slot),
                capacity::request(self, &it.loaded, &it.service),
            )
        } else if let Some((it, _)) = self.resource_process(id) {
            let rank = if it.temporary {
                Rank::Extra
            } else {
                Rank::Data
            };
            (
                self.rank_in(&it.key.environment, rank),
                it.definition.limits,
            )
        } else {
            let it = &self.jobs.get(id)?.spec;
            (
                self.rank_in(&it.environment, Rank::Extra),
                it.options.requests,
            )
        };
        Some(rank.priority(request))
    }

    fn rank_in(&self, key: &EnvironmentKey, in_production: Rank) -> Rank {
        match self.is_production(key) {
            true => in_production,
            false => Rank::Other,
        }
    }
}
