//! Queries about ACME certificates and orders.
//!
//! `managed` is the ACME state of a certificate. The environments of a certificate are those that
//! are configured to use it.

use std::{collections::BTreeSet, sync::Arc};

use crate::{
    State, Time,
    app::environment::Environment,
    traffic::certificate::acme::{
        AcmeState, ChallengeResponse, MAX_NAMES, Method, Order, Progress, names_that_fit,
    },
    traffic::certificate::{Certificate, IssuedCertificate},
};

impl State {
    /// Returns the ACME certificates with their ACME state.
    pub fn acme_certificates(&self) -> impl Iterator<Item = (&Certificate, &AcmeState)> {
        let all = self.certificates.values();
        all.filter_map(|cert| cert.managed.as_deref().map(|managed| (cert, managed)))
    }

    /// Returns the orders in progress.
    pub fn orders(&self) -> impl Iterator<Item = (&Certificate, &AcmeState, &Order)> {
        self.acme_certificates().filter_map(|(cert, managed)| {
            managed.order.as_ref().map(|order| (cert, managed, order))
        })
    }

    /// Returns the challenge responses that ingresses must serve.
    pub fn challenge_responses(&self) -> impl Iterator<Item = (Method, &ChallengeResponse)> {
        self.orders().flat_map(|(_, managed, order)| {
            let challenges = order.placed.iter().flat_map(|placed| &placed.challenges);
            challenges.map(|challenge| (managed.method, challenge))
        })
    }

    /// Returns the hosts that a certificate must cover, at most [`MAX_NAMES`]: the configured ones,
    /// or else the domains of the active releases of its environments. Wildcards are excluded
    /// because they need a DNS challenge.
    #[must_use]
    pub fn wanted_names<'a>(
        &'a self,
        certificate: &Certificate,
        environments: impl Iterator<Item = &'a Environment>,
    ) -> BTreeSet<String> {
        let configured = certificate.managed.as_deref().map(|m| &m.domains);
        if let Some(configured) = configured.filter(|configured| !configured.is_empty()) {
            return configured.clone();
        }
        names_that_fit(
            self.active_domains(certificate, environments),
            certificate.issued.as_deref(),
        )
    }

    /// Returns the last error of a certificate, or a warning if its environments have more domains
    /// than fit. Empty if there is no problem.
    #[must_use]
    pub fn acme_problem(&self, certificate: &Certificate) -> String {
        let Some(managed) = certificate.managed.as_deref() else {
            return String::new();
        };
        if !managed.problem.is_empty() || !managed.domains.is_empty() {
            return managed.problem.clone();
        }
        let domains = self.active_domains(
            certificate,
            self.environments_with_certificate(&certificate.name),
        );
        match domains.len().saturating_sub(MAX_NAMES) {
            0 => String::new(),
            more => format!(
                "a certificate names at most {MAX_NAMES} hosts: {more} more domains use the self-signed certificate"
            ),
        }
    }

    /// Returns the domains of the active releases, without wildcards.
    fn active_domains<'a>(
        &'a self,
        certificate: &Certificate,
        environments: impl Iterator<Item = &'a Environment>,
    ) -> BTreeSet<&'a String> {
        let active = environments.flat_map(|environment| {
            let of_active = |release| environment.active.as_ref() == Some(release);
            self.loaded_in(&environment.key)
                .filter(move |(key, _)| of_active(&key.release))
        });
        let services = active.flat_map(|(_, loaded)| loaded.manifest.services.values());
        let domains = services
            .filter(|service| service.public())
            .flat_map(|service| &service.domains);
        let proves_wildcards = certificate
            .managed
            .as_ref()
            .is_some_and(|it| it.method == Method::Dns);
        domains
            .filter(|d| proves_wildcards || !d.starts_with("*."))
            .collect()
    }

    /// Returns the hosts for the next order. Hosts that failed validation are left out if they
    /// would block the certificate for the remaining hosts. A host that is already covered is kept
    /// until the certificate is about to expire, because its failure may be temporary.
    #[must_use]
    pub(crate) fn names_to_order(&self, certificate: &Certificate) -> BTreeSet<String> {
        let Some(managed) = certificate.managed.as_deref() else {
            return BTreeSet::new();
        };
        let required = self.wanted_names(
            certificate,
            self.environments_with_certificate(&certificate.name),
        );
        let valid = &required - &managed.failed_hosts;
        if valid.is_empty() {
            return required;
        }
        let Some(issued) = &certificate.issued else {
            return valid;
        };
        let covers_all = |hosts: &BTreeSet<String>| hosts.iter().all(|host| issued.covers(host));
        let renewal_due = managed.replace_at(certificate, issued) <= self.now;
        let blocks_others = renewal_due || !covers_all(&valid);
        let drops_covered_host = required
            .intersection(&managed.failed_hosts)
            .any(|host| issued.covers(host));
        match blocks_others && (!drops_covered_host || issued.expires_soon(self.now)) {
            true => valid,
            false => required,
        }
    }

    /// Returns when the next order is due; `None` if one is in progress or there is nothing to
    /// order.
    #[must_use]
    pub fn order_due(&self, certificate: &Certificate) -> Option<Time> {
        self.order_due_for(
            certificate,
            self.environments_with_certificate(&certificate.name),
        )
    }

    /// Like [`Self::order_due`], for a caller that already has the certificate's environments.
    pub(crate) fn order_due_for<'a>(
        &'a self,
        certificate: &Certificate,
        environments: impl Iterator<Item = &'a Environment>,
    ) -> Option<Time> {
        let managed = certificate.managed.as_deref()?;
        if managed.order.is_some() {
            return None;
        }
        let required = self.wanted_names(certificate, environments);
        if required.is_empty() {
            return None;
        }
        let account = self.acme_accounts.get(&managed.directory)?;
        let covered =
            |issued: &&Arc<IssuedCertificate>| required.iter().all(|name| issued.covers(name));
        let replace_at = certificate
            .issued
            .as_ref()
            .filter(covered)
            .map_or(Time::default(), |issued| {
                managed.replace_at(certificate, issued)
            });
        Some(
            replace_at
                .max(managed.not_before)
                .max(account.next_order_allowed_at()),
        )
    }

    /// Returns the progress of an ACME certificate; `None` for an uploaded one.
    #[must_use]
    pub fn acme_progress(&self, certificate: &Certificate) -> Option<Progress> {
        let managed = certificate.managed.as_deref()?;
        Some(match &managed.order {
            None => self
                .order_due(certificate)
                .map_or(Progress::NoDomains, Progress::Due),
            Some(order) => match &order.placed {
                None => Progress::Placing,
                Some(placed) if placed.ready => Progress::Validating,
                Some(_) => Progress::PublishingChallenges,
            },
        })
    }

    /// Returns the certificates whose renewal window must be queried from the CA (ACME Renewal
    /// Information).
    pub fn needs_renewal_info(
        &self,
        now: Time,
    ) -> impl Iterator<Item = (&Certificate, &AcmeState)> {
        self.acme_certificates().filter(move |(certificate, _)| {
            let issued = certificate.issued_by_acme();
            !self.is_paused() && issued.is_some_and(|issued| now < issued.expires)
        })
    }
}
