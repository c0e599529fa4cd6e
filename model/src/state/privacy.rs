//! How far the cluster has changed over to the private network.

use super::{State, dependencies::Dependencies};
use crate::{
    app::environment::Loaded,
    cluster::network::Privacy,
    ids::{EnvironmentKey, FrontendId, LoadedKey, ServiceName},
    process::{frontend::Frontend, job::Job},
};

impl State {
    /// Whether all traffic between nodes goes through their gateways.
    #[must_use]
    pub fn is_private(&self) -> bool {
        self.cluster.private_from.is_some()
    }

    #[must_use]
    pub fn privacy(&self) -> Privacy {
        if !self.is_private() {
            return Privacy::Open;
        }
        let oldest = self.frontends.keys().next();
        let has_frontend = oldest.is_some_and(|id| self.predates_privacy(*id))
            && (self.loaded.iter()).any(|(key, it)| self.address_user(key, it).is_some());
        match has_frontend || self.jobs.active().any(|job| self.job_uses_address(job)) {
            true => Privacy::Closing,
            false => Privacy::Private,
        }
    }

    /// Whether a process of this environment keeps the cluster at [`Privacy::Closing`].
    #[must_use]
    pub fn is_closing(&self, key: &EnvironmentKey) -> bool {
        self.address_user_in(key).is_some()
            || self
                .jobs
                .active_in(key)
                .any(|job| self.job_uses_address(job))
    }

    /// Returns a live frontend of a private cluster that may still have the address of a resource
    /// in its variables.
    pub(crate) fn address_user_in<'a>(&'a self, key: &'a EnvironmentKey) -> Option<&'a Frontend> {
        self.loaded_in(key)
            .find_map(|(key, loaded)| self.address_user(key, loaded))
    }

    /// Returns the services of a release that use a resource from the node's network.
    pub(crate) fn services_using_addresses<'a>(
        &'a self,
        key: &'a LoadedKey,
        loaded: &'a Loaded,
    ) -> impl Iterator<Item = &'a ServiceName> {
        let resources = Dependencies::of_loaded(key, loaded);
        let services = loaded.manifest.services.keys();
        services.filter(move |name| resources.binds_any(name) && !self.has_own_network(key, name))
    }

    fn address_user(&self, key: &LoadedKey, loaded: &Loaded) -> Option<&Frontend> {
        self.services_using_addresses(key, loaded)
            .find_map(|service| {
                let mut older = self
                    .frontends_of(key)
                    .take_while(|f| self.predates_privacy(f.id));
                older.find(|f| f.service == *service && f.is_live())
            })
    }

    fn job_uses_address(&self, job: &Job) -> bool {
        let service = &job.spec.service;
        self.predates_privacy(job.id)
            && job
                .dependencies(self)
                .is_some_and(|it| it.binds_any(service))
            && job
                .build(self)
                .is_some_and(|it| !it.has_own_network(service))
    }

    fn predates_privacy(&self, id: FrontendId) -> bool {
        self.cluster.private_from.is_some_and(|first| id < first)
    }
}
