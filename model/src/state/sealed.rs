//! Finds the values that are sealed with the cluster key.

use std::sync::Arc;

use crate::{State, builtin::SELF_SIGNED, maps::update};

impl State {
    #[must_use]
    pub fn sealed_values(&self) -> Vec<Arc<[u8]>> {
        let mut values = Vec::new();
        self.clone()
            .visit_sealed(|value| values.push(value.clone()));
        values
    }

    /// Names what a user has added, and has a sealed value that is `selected`.
    pub fn owners_of_sealed(&self, selected: impl Fn(&[u8]) -> bool) -> Vec<String> {
        let certificates = self.certificates.iter().filter(|(name, it)| {
            let dns = it
                .managed
                .iter()
                .flat_map(|it| &it.dns)
                .map(|it| &it.sealed_secret);
            let mut sealed = it.issued.iter().map(|it| &it.sealed_key).chain(dns);
            ***name != *SELF_SIGNED && sealed.any(|it| selected(it))
        });
        let registries = self.registries.iter();
        let registries =
            registries.filter(|(_, it)| it.login.iter().any(|it| selected(&it.sealed_password)));
        let forges = self.apps.iter().filter(|(_, it)| {
            it.previews
                .iter()
                .flat_map(|it| &it.settings.forge)
                .any(|it| selected(&it.sealed_token))
        });
        let collectors = self.environments.iter().filter(|(_, it)| {
            let logs = &it.settings.logs;
            logs.otlp.iter().any(|it| selected(&it.sealed_headers))
        });
        let dns = self
            .cluster
            .dns
            .iter()
            .filter(|it| selected(&it.provider.sealed_secret));
        (certificates.map(|(name, _)| format!("certificate {name}")))
            .chain(dns.map(|_| "the secret of fleet cluster dns".to_owned()))
            .chain(registries.map(|(host, _)| format!("the login of registry {host}")))
            .chain(forges.map(|(app, _)| format!("the token for the previews of {app}")))
            .chain(collectors.map(|(key, _)| format!("the log collector of {key}")))
            .collect()
    }

    pub(crate) fn visit_sealed(&mut self, mut visit: impl FnMut(&mut Arc<[u8]>)) {
        let tickets = self.tls.tickets.keys.iter_mut().map(|key| &mut key.sealed);
        let bucket = self
            .backups
            .offsite
            .iter_mut()
            .map(|it| &mut it.bucket.sealed_secret_key);
        (tickets.chain(bucket))
            .chain(
                self.cluster
                    .dns
                    .iter_mut()
                    .map(|it| &mut it.provider.sealed_secret),
            )
            .chain(&mut self.backups.sealed_recovery_key)
            .chain(&mut self.trust.sealed_operator)
            .for_each(&mut visit);
        update(&mut self.trust.authorities, |it| visit(&mut it.sealed_key));
        update(&mut self.acme_accounts, |it| {
            it.sealed_credentials.iter_mut().for_each(&mut visit)
        });
        update(&mut self.registries, |it| {
            it.login
                .iter_mut()
                .for_each(|it| visit(&mut it.sealed_password))
        });
        update(&mut self.certificates, |it| {
            it.issued
                .iter_mut()
                .for_each(|it| visit(&mut Arc::make_mut(it).sealed_key));
            it.managed
                .iter_mut()
                .flat_map(|it| &mut Arc::make_mut(it).dns)
                .for_each(|it| visit(&mut it.sealed_secret));
            let orders = it
                .managed
                .iter_mut()
                .flat_map(|it| &mut Arc::make_mut(it).order);
            orders
                .flat_map(|it| &mut it.placed)
                .for_each(|it| visit(&mut it.sealed_key));
        });
        update(&mut self.apps, |it| {
            it.previews
                .iter_mut()
                .flat_map(|it| &mut it.settings.forge)
                .for_each(|it| visit(&mut it.sealed_token))
        });
        update(&mut self.environments, |it| {
            let logs = &mut it.settings.logs;
            logs.syslog
                .iter_mut()
                .chain(&mut logs.otlp)
                .for_each(|it| visit(&mut it.sealed_headers));
        });
    }
}
