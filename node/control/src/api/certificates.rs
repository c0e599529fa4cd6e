//! `fleet.v1.Certificates`. The handlers parse certificates; the Raft state machine decides whether
//! to accept them.

pub(super) mod acme;
pub(super) mod dns;

use fleet_model::{
    Command, Rejection, State,
    command::{AcmeChange, CertificateChange, Code, NewCertificate},
    traffic::certificate::Certificate,
};
use fleet_proto::v1::{self, certificates_server::Certificates};
use fleet_trust::{
    Blocks, CertificateDer, InvalidCertificate, WebCertificate, certificates_to_pem,
    issuer_common_name,
};
use tonic::{Request, Status};

use super::{
    Api, Reply, environments::uncovered_hosts_warning, instant, message, receipt, reply,
    request_id, strings,
};
use crate::{
    certificates::encrypt_key,
    errors::{rejected, with_reason},
};

#[tonic::async_trait]
impl Certificates for Api {
    async fn add(
        &self,
        call: Request<v1::AddCertificateRequest>,
    ) -> Reply<v1::AddCertificateResponse> {
        let request = message(call);
        let id = request_id(&request.request_id)?;
        let change = match &request.acme {
            Some(_) => {
                let key = self.cluster()?.cluster_key();
                let seal =
                    |secret: &[u8]| key.seal(crate::certificates::dns::SECRET_PURPOSE, secret);
                CertificateChange::Acme(AcmeChange::Manage(acme::parse_managed(&request, seal)?))
            }
            None => self.uploaded(&request)?,
        };
        let command = Command::Certificate(Box::new(change));
        let outcome = self.commit(&id, command).await?;
        let state = self.read_after_commit().await;
        let added = state.certificates.get(&*request.name);
        let notices = added.map(|added| {
            [
                warnings(&state, added),
                fleet_model::status::domains::needed_records(&state, added),
            ]
            .concat()
        });
        reply(v1::AddCertificateResponse {
            receipt: Some(v1::Receipt {
                notices: notices.unwrap_or_default(),
                ..receipt::new(&outcome)
            }),
            certificate: added.map(|added| to_api(&state, added)),
        })
    }

    async fn list(
        &self,
        call: Request<v1::ListCertificatesRequest>,
    ) -> Reply<v1::ListCertificatesResponse> {
        let state = self.read(message(call).stale).await?;
        let all = state.certificates.values();
        reply(v1::ListCertificatesResponse {
            certificates: all.map(|one| to_api(&state, one)).collect(),
        })
    }

    async fn get(
        &self,
        call: Request<v1::GetCertificateRequest>,
    ) -> Reply<v1::GetCertificateResponse> {
        let request = message(call);
        let state = self.read(request.stale).await?;
        let Some(certificate) = state.certificates.get(&*request.name) else {
            let names = state.certificates.keys().map(|name| &**name);
            let code = Code::UnknownCertificate;
            let unknown = Rejection::unknown(code, "certificate", &request.name, names);
            return Err(rejected(unknown));
        };
        let chain = certificate.issued.iter().flat_map(|issued| &issued.chain);
        let chain: Vec<_> = chain
            .map(|der| CertificateDer::from(der.to_vec()))
            .collect();
        reply(v1::GetCertificateResponse {
            certificate: Some(to_api(&state, certificate)),
            chain: certificates_to_pem(&chain),
        })
    }

    async fn remove(
        &self,
        call: Request<v1::RemoveCertificateRequest>,
    ) -> Reply<v1::RemoveCertificateResponse> {
        let request = message(call);
        let name = request.name.into();
        let command = Command::Certificate(Box::new(CertificateChange::Remove { name }));
        let outcome = self.commit_request(&request.request_id, command).await?;
        let receipt = Some(receipt::new(&outcome));
        reply(v1::RemoveCertificateResponse { receipt })
    }
}

impl Api {
    fn uploaded(&self, request: &v1::AddCertificateRequest) -> Result<CertificateChange, Status> {
        let blocks = Blocks {
            certificate: request.certificate.to_vec(),
            chain: request.chain.to_vec(),
            key: request.private_key.to_vec(),
        };
        let parsed = WebCertificate::read(&blocks).map_err(|error| bad_certificate(&error))?;
        let cluster_key = self.cluster_key();
        Ok(CertificateChange::Add(NewCertificate {
            name: request.name.as_str().into(),
            issued: encrypt_key(parsed, &cluster_key),
            replace: request.replace,
            force: request.force,
        }))
    }
}

/// Returns warnings about hosts that the certificate does not cover, and about a missing chain.
fn warnings(state: &State, added: &Certificate) -> Vec<String> {
    let uncovered = state
        .environments_with_certificate(&added.name)
        .filter_map(|environment| uncovered_hosts_warning(state, &environment.key, &added.name));
    let mut warnings: Vec<String> = uncovered.collect();
    if let Some(issued) = &added.issued
        && let [leaf] = &*issued.chain
        && issuer_common_name(leaf) != issued.common_name
    {
        let issuer = issuer_common_name(leaf);
        warnings.push(format!(
            "the chain lacks the certificate of the issuer {issuer:?}, so clients that do not have \
             it will reject this one (certbot writes both into fullchain.pem)"
        ));
    }
    warnings
}

fn bad_certificate(error: &InvalidCertificate) -> Status {
    let code = tonic::Code::InvalidArgument;
    with_reason(code, "BAD_CERTIFICATE", error.to_string(), error.hint())
}

fn to_api(state: &State, certificate: &Certificate) -> v1::Certificate {
    let environments = strings(fleet_model::route::certificates::environments_of(
        state,
        certificate,
    ));
    let unissued = v1::Certificate {
        name: certificate.name.to_string(),
        environments,
        acme: acme::to_api(state, certificate),
        ..v1::Certificate::default()
    };
    let Some(issued) = certificate.issued.as_deref() else {
        return unissued;
    };
    let leaf = issued.chain.first();
    v1::Certificate {
        common_name: issued.common_name.clone(),
        organization: issued.organization.clone(),
        names: issued.names.clone(),
        begins: Some(instant(issued.begins)),
        expires: Some(instant(issued.earliest_expiry())),
        uploaded: Some(instant(certificate.uploaded)),
        issuer: leaf.map(|der| issuer_common_name(der)).unwrap_or_default(),
        ..unissued
    }
}
