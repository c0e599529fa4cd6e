//! `cert list`, `cert show` and `cert add`.

mod acme;

use fleet_proto::v1::Certificate;
use serde::Serialize;

use self::acme::AcmeView;
use super::List;
use crate::output::{Table, Time, escape};

const DAY_MS: i128 = 86_400_000;

#[derive(Debug, Serialize)]
pub(crate) struct CertificateView {
    name: String,
    common_name: String,
    organization: String,
    /// The host names that the certificate covers.
    names: Vec<String>,
    begins: Time,
    expires: Time,
    /// The number of whole days until the certificate expires. It is negative after the expiry.
    days_left: Option<i64>,
    /// When the cluster stored the certificate, after an upload or an ACME order.
    uploaded: Time,
    environments: Vec<String>,
    issuer: String,
    /// Present for a certificate that is ordered with ACME.
    acme: Option<AcmeView>,
    /// The certificate and its chain as PEM. Only `cert show` sets it.
    #[serde(skip_serializing_if = "Option::is_none")]
    chain: Option<String>,
}

impl CertificateView {
    pub(crate) fn new(certificate: &Certificate, now_ms: u64) -> Self {
        let days_until = |ms: u64| (i128::from(ms) - i128::from(now_ms)).div_euclid(DAY_MS);
        let days = certificate.expires.map(|at| days_until(at.unix_ms));
        Self {
            name: certificate.name.clone(),
            common_name: certificate.common_name.clone(),
            organization: certificate.organization.clone(),
            names: certificate.names.clone(),
            begins: Time(certificate.begins),
            expires: Time(certificate.expires),
            days_left: days.and_then(|days| i64::try_from(days).ok()),
            uploaded: Time(certificate.uploaded),
            environments: certificate.environments.clone(),
            issuer: certificate.issuer.clone(),
            acme: certificate.acme.as_ref().map(AcmeView::new),
            chain: None,
        }
    }

    pub(crate) fn with_chain(mut self, chain: String) -> Self {
        self.chain = Some(chain);
        self
    }

    /// Returns the state of the ACME order, if there is one.
    pub(crate) fn order_status(&self) -> Option<String> {
        self.acme.as_ref().map(AcmeView::line)
    }

    /// Returns the host names and the expiry, or the state of the ACME order.
    pub(crate) fn summary(&self) -> String {
        if let Some(acme) = &self.acme {
            return acme.line();
        }
        let names = escape(&self.names.join(", "));
        format!("{names}; it expires {}", self.expiry())
    }

    /// Returns the expiry date and the remaining days.
    fn expiry(&self) -> String {
        let date = self.expires;
        match self.days_left {
            None => String::new(),
            Some(1) => format!("{date} (1 day)"),
            Some(days @ 0..) => format!("{date} ({days} days)"),
            Some(_) => format!("{date} (expired)"),
        }
    }
}

/// `cert list`.
pub(crate) type CertificateList = List<CertificateView>;

impl CertificateList {
    pub(crate) fn as_of(certificates: &[Certificate], now_ms: u64) -> Self {
        let certificates = certificates.iter();
        Self(
            certificates
                .map(|certificate| CertificateView::new(certificate, now_ms))
                .collect(),
        )
    }

    pub(crate) fn text(&self) -> String {
        Table::ruled(&self.0)
            .column("name", |cert| &cert.name)
            .column("common name", |cert| &cert.common_name)
            .column("organization", |cert| &cert.organization)
            .column("expires", CertificateView::expiry)
            .column("uploaded", |cert| cert.uploaded)
            .column("issuer", |cert| &cert.issuer)
            .column("environments", |cert| cert.environments.join(", "))
            .column("order", |cert| cert.order_status().unwrap_or_default())
            .render()
    }
}
