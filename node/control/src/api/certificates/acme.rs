//! Converts certificates that are managed by ACME from and to the API.

use std::sync::Arc;

use fleet_model::{
    State,
    command::NewManaged,
    traffic::certificate::Certificate,
    traffic::certificate::acme::{Method, PUBLIC_DIRECTORY, Progress},
};
use fleet_proto::v1;
use fleet_trust::certificates_from_pem;
use tonic::Status;

use crate::api::{strings, time_text};
use crate::{api::instant, errors::invalid};

/// Parses the request. The Raft state machine decides whether to accept it.
pub(super) fn parse_managed(
    request: &v1::AddCertificateRequest,
    seal: impl Fn(&[u8]) -> Vec<u8>,
) -> Result<NewManaged, Status> {
    let options = request.acme.clone().unwrap_or_default();
    let blocks = [&request.certificate, &request.chain, &request.private_key];
    if request.force || blocks.iter().any(|block| !block.is_empty()) {
        return Err(invalid(
            "a certificate is either uploaded or ordered by ACME, not both",
            "omit either the certificate, chain and key, or the ACME options",
        ));
    }
    let method = match options.method() {
        _ if options.dns.is_some() => Method::Dns,
        v1::AcmeMethod::TlsAlpn => Method::TlsAlpn,
        v1::AcmeMethod::Dns => Method::Dns,
        v1::AcmeMethod::Http | v1::AcmeMethod::Unspecified => Method::Http,
    };
    let domains = options.domains.iter();
    let directory = match options.directory.as_str() {
        "" => PUBLIC_DIRECTORY,
        directory => directory,
    };
    Ok(NewManaged {
        name: request.name.as_str().into(),
        directory: directory.into(),
        email: options.email,
        roots: roots(&options.directory_ca)?,
        domains: domains.map(|host| host.to_ascii_lowercase()).collect(),
        method,
        replace: request.replace,
        dns: options
            .dns
            .as_ref()
            .map(|it| super::dns::parse(it, seal))
            .transpose()?,
    })
}

fn roots(pem: &[u8]) -> Result<Option<Vec<Arc<[u8]>>>, Status> {
    if pem.is_empty() {
        return Ok(None);
    }
    let invalid_ca = || {
        invalid(
            "the CA of the ACME directory is not a valid certificate",
            "use the PEM format: -----BEGIN CERTIFICATE-----",
        )
    };
    let text = std::str::from_utf8(pem).map_err(|_| invalid_ca())?;
    let roots = certificates_from_pem(text).map_err(|_| invalid_ca())?;
    match roots.is_empty() {
        true => Err(invalid_ca()),
        false => Ok(Some(roots.iter().map(|der| Arc::from(&**der)).collect())),
    }
}

/// Returns the ACME status, or `None` if ACME does not manage the certificate.
pub(super) fn to_api(state: &State, certificate: &Certificate) -> Option<v1::Acme> {
    let managed = certificate.managed.as_deref()?;
    let account = state.acme_accounts.get(&managed.directory);
    // The API's names, such as `Telling`, are unclear but must stay for compatibility. Each means
    // the same as the variant of `Progress` beside it.
    let (progress, next_order) = match state.acme_progress(certificate)? {
        Progress::NoDomains => (v1::AcmeState::Unasked, None),
        Progress::Due(at) => (v1::AcmeState::Due, Some(instant(at.max(state.now)))),
        Progress::Placing => (v1::AcmeState::Placing, None),
        Progress::PublishingChallenges => (v1::AcmeState::Telling, None),
        Progress::Validating => (v1::AcmeState::Looked, None),
    };
    let method = match managed.method {
        Method::Http => v1::AcmeMethod::Http,
        Method::TlsAlpn => v1::AcmeMethod::TlsAlpn,
        Method::Dns => v1::AcmeMethod::Dns,
    };
    let domains_to_order = state.wanted_names(
        certificate,
        state.environments_with_certificate(&certificate.name),
    );
    Some(v1::Acme {
        summary: summary(state, certificate)?,
        directory: managed.directory.to_string(),
        email: account.map(|a| a.email.clone()).unwrap_or_default(),
        method: method.into(),
        domains: domains_to_order.into_iter().collect(),
        domains_of_environments: managed.domains.is_empty(),
        state: progress.into(),
        next_order,
        failures: managed.failures,
        last_error: state.acme_problem(certificate),
    })
}

pub(in crate::api) fn summary(state: &State, certificate: &Certificate) -> Option<String> {
    let progress = progress(state, certificate)?;
    Some(match state.acme_problem(certificate).as_str() {
        "" => progress,
        error => format!("{progress}; last error: {error}"),
    })
}

pub(in crate::api) fn progress(state: &State, certificate: &Certificate) -> Option<String> {
    let users: Vec<_> = strings(
        state
            .environments_with_certificate(&certificate.name)
            .map(|it| &it.key),
    );
    let next = if certificate.managed.as_ref()?.failures > 0 {
        "attempt"
    } else {
        "order"
    };
    let progress = match state.acme_progress(certificate)? {
        Progress::NoDomains if users.is_empty() => format!(
            "waits for an environment with a domain (fleet env cert ENV {})",
            certificate.name
        ),
        Progress::NoDomains => format!(
            "waits for a domain in the active release of {}",
            users.join(", ")
        ),
        Progress::Due(at) => format!("next {next} {}", time_text(at.max(state.now))),
        Progress::Placing => "being ordered".to_owned(),
        Progress::PublishingChallenges => "sending the challenge to the ingresses".to_owned(),
        Progress::Validating => "the CA is validating the challenge".to_owned(),
    };
    Some(progress)
}
