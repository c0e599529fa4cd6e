//! Certificates and keys for tests.

use std::sync::Arc;
use std::time::SystemTime;

use fleet_proto::internal as wire;
use fleet_trust::SelfSignedIssuer;
use rcgen::{CertificateParams, DistinguishedName, DnType, IsCa, KeyPair};
use tokio_rustls::TlsAcceptor;

/// A self-signed certificate that stands in for one that an operator adds.
pub(crate) struct TestCertificate {
    pub(super) der: Vec<u8>,
    key: Vec<u8>,
}

impl TestCertificate {
    pub(crate) fn new(hosts: &[&str]) -> Self {
        let hosts: Vec<String> = hosts.iter().map(ToString::to_string).collect();
        let mut params = CertificateParams::new(hosts).unwrap();
        params.is_ca = IsCa::ExplicitNoCa;
        // Each certificate gets a unique subject, because clients try only a limited number of
        // roots with the same name.
        params.distinguished_name = DistinguishedName::new();
        let name = format!("{:032x}", rand::random::<u128>());
        params.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        Self {
            der: params.self_signed(&key).unwrap().der().to_vec(),
            key: key.serialize_der(),
        }
    }

    /// Returns a server with this certificate that refuses other protocols than `alpn`.
    pub(crate) fn acceptor(self, alpn: &str) -> TlsAcceptor {
        let provider = fleet_trust::provider();
        let mut config = rustls::ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![self.der.into()], self.key.try_into().unwrap())
            .unwrap();
        config.alpn_protocols = vec![alpn.into()];
        Arc::new(config).into()
    }

    pub(crate) fn to_message(&self, name: &str) -> wire::ServedCertificate {
        wire::ServedCertificate {
            name: name.to_owned(),
            chain: vec![self.der.clone().into()],
            key: self.key.clone().into(),
            own_domain: String::new(),
        }
    }
}

pub(super) struct ClusterCa {
    pub(super) der: Vec<u8>,
    pub(super) message: wire::ServedCertificate,
}

/// Returns the CA with which the ingress signs certificates for hosts below `shop.test`.
pub(super) fn cluster_ca() -> ClusterCa {
    let ca = SelfSignedIssuer::generate("shop.test", SystemTime::now()).unwrap();
    ClusterCa {
        der: ca.chain[0].clone(),
        message: wire::ServedCertificate {
            name: "self-signed".to_owned(),
            chain: vec![ca.chain[0].clone().into()],
            key: ca.key.into(),
            own_domain: "shop.test".to_owned(),
        },
    }
}

/// Returns session ticket keys with these ids. `present` is the id of the key that encrypts.
pub(super) fn tickets(ids: &[u64], present: u64) -> wire::TicketKeys {
    let key = |id: &u64| wire::TicketKey {
        id: *id,
        secret: vec![*id as u8; 32].into(),
    };
    wire::TicketKeys {
        keys: ids.iter().map(key).collect(),
        present,
        lifetime_seconds: 3_600,
    }
}

fn tls(certificates: Vec<wire::ServedCertificate>) -> wire::ServedTls {
    wire::ServedTls {
        certificates,
        tickets: Some(tickets(&[1, 2], 1)),
        answers: Vec::new(),
    }
}

/// Adds `certificates` to a route table. The nth environment uses the certificate whose name is
/// `names[n]`.
pub(super) fn with_certificates(
    mut table: wire::RouteTable,
    names: &[&str],
    certificates: Vec<wire::ServedCertificate>,
) -> wire::RouteTable {
    for (environment, name) in table.environments.iter_mut().zip(names) {
        environment.certificate = (*name).to_owned();
    }
    table.tls = Some(tls(certificates));
    table
}
