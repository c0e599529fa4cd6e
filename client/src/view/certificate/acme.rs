//! The settings and progress of a certificate that is ordered through ACME.

use fleet_proto::v1::{Acme, AcmeMethod};
use serde::Serialize;

use crate::output::{Time, escape};
use crate::view::enum_name;

#[derive(Debug, Serialize)]
pub(super) struct AcmeView {
    directory: String,
    email: String,
    challenge: &'static str,
    domains: Vec<String>,
    /// Whether `domains` come from the environments that use the certificate, instead of a fixed
    /// list.
    domains_of_environments: bool,
    /// `unasked`: no domain to order for yet. `due`: the next order is scheduled. `placing`: the
    /// order is being placed. `telling`: the challenge is being sent to the ingresses. `looked`:
    /// the CA is validating the challenge.
    state: String,
    next_order: Time,
    failures: u32,
    last_error: String,

    #[serde(skip)]
    summary: String,
}

impl AcmeView {
    pub(super) fn new(acme: &Acme) -> Self {
        let state = enum_name(acme.state().as_str_name(), "ACME_STATE_").to_lowercase();
        Self {
            directory: acme.directory.clone(),
            email: acme.email.clone(),
            challenge: match acme.method() {
                AcmeMethod::TlsAlpn => "tls-alpn-01",
                AcmeMethod::Dns => "dns-01",
                AcmeMethod::Http | AcmeMethod::Unspecified => "http-01",
            },
            domains: acme.domains.clone(),
            domains_of_environments: acme.domains_of_environments,
            state,
            next_order: Time(acme.next_order),
            failures: acme.failures,
            last_error: acme.last_error.clone(),
            summary: acme.summary.clone(),
        }
    }

    /// Returns the state and the last error as one line.
    pub(super) fn line(&self) -> String {
        escape(&self.summary)
    }
}
