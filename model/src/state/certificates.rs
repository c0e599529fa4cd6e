//! Queries about the certificates of environments.

use crate::{State, Time, app::environment::Environment, builtin::SELF_SIGNED, time::Millis};

impl State {
    /// Returns the name of the certificate that serves an environment: the configured one, or the
    /// self-signed one until the configured one is issued.
    #[must_use]
    pub fn certificate_of<'a>(&self, environment: &'a Environment) -> &'a str {
        let configured = environment.settings.certificate.as_str();
        match self.certificates.get(configured) {
            Some(certificate) if certificate.issued.is_some() => configured,
            _ => SELF_SIGNED,
        }
    }

    /// Whether HTTP is redirected to HTTPS: the setting is on and the certificate is not
    /// self-signed.
    #[must_use]
    pub fn redirects(&self, environment: &Environment) -> bool {
        environment.settings.redirect && self.certificate_of(environment) != SELF_SIGNED
    }

    /// Whether the self-signed certificate must be issued: it is missing, is for another domain, or
    /// has passed two thirds of its lifetime.
    #[must_use]
    pub fn self_signed_due(&self, now: Time) -> bool {
        if self.cluster.id.is_empty() {
            return false;
        }
        let certificate = self.certificates.get(SELF_SIGNED);
        let Some(issued) = certificate.and_then(|certificate| certificate.issued.as_deref()) else {
            return true;
        };
        let lifetime = issued.expires.since(issued.begins);
        let covers_domain = issued.names.contains(&self.cluster.domain);
        !covers_domain || now >= issued.begins.plus(Millis(lifetime.0 / 3 * 2))
    }

    /// Returns the environments that are configured to use a certificate.
    pub fn environments_with_certificate<'a>(
        &'a self,
        certificate: &'a str,
    ) -> impl Iterator<Item = &'a Environment> {
        self.environments
            .values()
            .filter(move |environment| environment.settings.certificate == certificate)
    }
}
