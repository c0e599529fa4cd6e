//! The settings and progress of a certificate that is ordered through ACME.

use fleet_proto::v1::{Acme, AcmeMethod, AcmeState, Certificate};
use serde::Serialize;

use crate::output::{Time, escape};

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
    state: &'static str,
    next_order: Time,
    failures: u32,
    last_error: String,

    /// What must exist before the first order can be placed.
    #[serde(skip)]
    prerequisite: String,
}

impl AcmeView {
    pub(super) fn new(acme: &Acme, certificate: &Certificate) -> Self {
        let state = match acme.state() {
            AcmeState::Unspecified => "unknown",
            AcmeState::Unasked => "unasked",
            AcmeState::Due => "due",
            AcmeState::Placing => "placing",
            AcmeState::Telling => "telling",
            AcmeState::Looked => "looked",
        };
        Self {
            directory: acme.directory.clone(),
            email: acme.email.clone(),
            challenge: match acme.method() {
                AcmeMethod::TlsAlpn => "tls-alpn-01",
                AcmeMethod::Http | AcmeMethod::Unspecified => "http-01",
            },
            domains: acme.domains.clone(),
            domains_of_environments: acme.domains_of_environments,
            state,
            next_order: Time(acme.next_order),
            failures: acme.failures,
            last_error: acme.last_error.clone(),
            prerequisite: match certificate.environments.as_slice() {
                [] => format!(
                    "an environment with a domain (fleet env cert ENV {})",
                    escape(&certificate.name)
                ),
                environments => format!(
                    "a domain in the active release of {}",
                    environments.join(", ")
                ),
            },
        }
    }

    /// Returns the state and the last error as one line.
    pub(super) fn line(&self) -> String {
        let state = match self.state {
            "unasked" => format!("waits for {}", self.prerequisite),
            "due" if self.failures > 0 => format!("next attempt {}", self.next_order),
            "due" => format!("next order {}", self.next_order),
            "placing" => "being ordered".to_owned(),
            "telling" => "sending the challenge to the ingresses".to_owned(),
            "looked" => "the CA is validating the challenge".to_owned(),
            other => other.to_owned(),
        };
        match self.last_error.as_str() {
            "" => state,
            error => format!("{state}; last error: {}", escape(error)),
        }
    }
}
