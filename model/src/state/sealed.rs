//! Finds the values that are sealed with the cluster key.

use std::sync::Arc;

use crate::{State, maps::update};

impl State {
    #[must_use]
    pub fn sealed_values(&self) -> Vec<Arc<[u8]>> {
        let mut values = Vec::new();
        self.clone()
            .visit_sealed(|value| values.push(value.clone()));
        values
    }

    pub(crate) fn visit_sealed(&mut self, mut visit: impl FnMut(&mut Arc<[u8]>)) {
        let tickets = self.tls.tickets.keys.iter_mut().map(|key| &mut key.sealed);
        let bucket = self
            .backups
            .offsite
            .iter_mut()
            .map(|it| &mut it.bucket.sealed_secret_key);
        (tickets.chain(bucket))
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
