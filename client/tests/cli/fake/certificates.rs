//! Certificates of the fake node, which validates nothing. In the ACME state `Unasked` there is no
//! domain to order for yet, in `Due` the next order is scheduled, and in `Looked` the CA is
//! validating the challenge.

use fleet_proto::v1::*;
use tonic::{Request, Response, Status};

use super::Fake;
use super::services::{RpcResult, new_call};

fn certificate(name: &str) -> Certificate {
    let at = |unix_ms| Some(Instant { unix_ms });
    Certificate {
        name: name.to_owned(),
        common_name: "shop.test".to_owned(),
        organization: "Shop \x1bLtd".to_owned(),
        names: vec!["*.shop.test".to_owned(), "shop.test".to_owned()],
        begins: at(1_433_000_000_000),
        // A little more than nine days after the fixed time of the tests.
        expires: at(1_434_600_000_000),
        uploaded: at(1_433_814_925_000),
        environments: vec!["shop/prod".to_owned()],
        issuer: "Test Authority".to_owned(),
        acme: None,
    }
}

fn acme_order(state: AcmeState, failures: u32, last_error: &str) -> Acme {
    Acme {
        directory: "https://ca.test/dir".to_owned(),
        email: "ops@shop.test".to_owned(),
        method: AcmeMethod::TlsAlpn.into(),
        domains: vec!["shop.test".to_owned()],
        domains_of_environments: true,
        state: state.into(),
        next_order: (state == AcmeState::Due).then_some(Instant {
            unix_ms: 1_434_600_000_000,
        }),
        failures,
        summary: match (state, failures) {
            (AcmeState::Unasked, _) => {
                "waits for a domain in the active release of shop/prod".to_owned()
            }
            (AcmeState::Due, 0) => "next order 2015-06-18 04:00:00+00:00".to_owned(),
            (AcmeState::Due, _) => {
                format!("next attempt 2015-06-18 04:00:00+00:00; last error: {last_error}")
            }
            _ => "the CA is validating the challenge".to_owned(),
        },
        last_error: last_error.to_owned(),
    }
}

#[tonic::async_trait]
impl certificates_server::Certificates for Fake {
    async fn add(
        &self,
        request: Request<AddCertificateRequest>,
    ) -> RpcResult<AddCertificateResponse> {
        self.record(
            &request,
            new_call("add", &request.get_ref().request_id, "", ""),
        )?;
        let message = request.into_inner();
        let mut added = certificate(&message.name);
        if message.acme.is_some() {
            added.acme = Some(acme_order(AcmeState::Unasked, 0, ""));
        }
        self.script.lock().unwrap().certificates.push(message);
        Ok(Response::new(AddCertificateResponse {
            receipt: Some(Receipt::default()),
            certificate: Some(added),
        }))
    }

    async fn list(
        &self,
        _: Request<ListCertificatesRequest>,
    ) -> RpcResult<ListCertificatesResponse> {
        let self_signed = Certificate {
            name: "self-signed".to_owned(),
            ..Certificate::default()
        };
        let expired = Certificate {
            expires: Some(Instant {
                unix_ms: 1_433_814_924_999,
            }),
            ..certificate("old")
        };
        let renewed = Certificate {
            acme: Some(acme_order(AcmeState::Due, 0, "")),
            ..certificate("renewed")
        };
        let refused = Certificate {
            name: "refused".to_owned(),
            acme: Some(acme_order(AcmeState::Due, 2, "dns: no \x1baddress")),
            ..Certificate::default()
        };
        Ok(Response::new(ListCertificatesResponse {
            certificates: vec![expired, refused, renewed, self_signed, certificate("shop")],
        }))
    }

    async fn get(
        &self,
        request: Request<GetCertificateRequest>,
    ) -> RpcResult<GetCertificateResponse> {
        let name = request.into_inner().name;
        let chain = match name.as_str() {
            "self-signed" | "looked" => String::new(),
            "shop" | "renewed" => "-----BEGIN CERTIFICATE-----\n".to_owned(),
            _ => return Err(Status::not_found("there is no such certificate")),
        };
        let acme = match name.as_str() {
            "looked" => Some(acme_order(AcmeState::Looked, 0, "")),
            "renewed" => Some(acme_order(AcmeState::Due, 0, "")),
            _ => None,
        };
        let certificate = Certificate {
            acme,
            ..certificate(&name)
        };
        Ok(Response::new(GetCertificateResponse {
            certificate: Some(certificate),
            chain,
        }))
    }

    async fn remove(
        &self,
        request: Request<RemoveCertificateRequest>,
    ) -> RpcResult<RemoveCertificateResponse> {
        self.record(
            &request,
            new_call("remove", &request.get_ref().request_id, "", ""),
        )?;
        Ok(Response::new(RemoveCertificateResponse {
            receipt: Some(Receipt::default()),
        }))
    }
}
