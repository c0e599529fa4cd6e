//! The TLS configurations of a node, built from its certificate and the certificate authorities
//! that it trusts.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use rustls::client::Resumption;
use rustls::client::WebPkiServerVerifier;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::{ClientConfig, RootCertStore, ServerConfig};

use crate::{
    Fingerprint, H2, NodeKey, NodeName, pinned_client_config, provider, provider_without_p384,
};

/// A node's certificate, its key and its trusted authorities. It is immutable, so a renewal creates
/// a new value.
#[derive(Clone, Debug)]
pub struct Credentials {
    name: NodeName,
    authorities: Arc<[CertificateDer<'static>]>,
    client: Arc<ClientConfig>,
    anonymous: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
}

#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    #[error("the certificate does not name a node")]
    Nameless,
    #[error("no trusted authority has signed the certificate")]
    Unsigned,
    #[error("the certificate and the key are not usable for TLS")]
    Tls(#[from] rustls::Error),
    #[error("the trusted authorities are invalid")]
    Authorities(#[from] rustls::server::VerifierBuilderError),
}

impl Credentials {
    /// The certificate is verified at `valid_at`, any time in its validity period, so that a node
    /// can start with an expired certificate. Its peers then refuse it.
    ///
    /// # Errors
    /// If the certificate, the key and the authorities do not match.
    pub fn new(
        certificate: &CertificateDer<'static>,
        key: &NodeKey,
        authorities: Vec<CertificateDer<'static>>,
        valid_at: SystemTime,
    ) -> Result<Self, CredentialsError> {
        let name = NodeName::in_certificate(certificate).ok_or(CredentialsError::Nameless)?;
        let issuer =
            issuer_of(certificate, &authorities, valid_at).ok_or(CredentialsError::Unsigned)?;
        // Send the issuer too, for clients that know only its fingerprint.
        let chain = vec![certificate.clone(), issuer.clone()];
        let mut roots = RootCertStore::empty();
        for authority in &authorities {
            roots.add(authority.clone())?;
        }
        let roots = Arc::new(roots);
        let fingerprints: Vec<_> = authorities.iter().map(Fingerprint::of).collect();
        Ok(Self {
            name,
            client: Arc::new(client(chain.clone(), key, roots.clone())?),
            anonymous: pinned_client_config(&fingerprints)?,
            server: Arc::new(server(chain, key, roots)?),
            authorities: authorities.into(),
        })
    }

    #[must_use]
    pub fn name(&self) -> &NodeName {
        &self.name
    }

    #[must_use]
    pub fn authorities(&self) -> &[CertificateDer<'static>] {
        &self.authorities
    }

    /// For calls to other nodes, with this node's certificate.
    #[must_use]
    pub fn client_config(&self) -> Arc<ClientConfig> {
        self.client.clone()
    }

    /// For calls without this node's certificate. They also work after it has expired.
    #[must_use]
    pub fn anonymous_client_config(&self) -> Arc<ClientConfig> {
        self.anonymous.clone()
    }

    /// Whether a trusted authority has signed `certificate`, and it is valid at the given time.
    #[must_use]
    pub fn accepts(&self, certificate: &CertificateDer<'_>, at: SystemTime) -> bool {
        issuer_of(certificate, &self.authorities, at).is_some()
    }

    /// For incoming calls. A client certificate is optional.
    #[must_use]
    pub fn server_config(&self) -> Arc<ServerConfig> {
        self.server.clone()
    }

    /// Returns the trusted authority that signed a certificate, or `None` if there is none or the
    /// certificate is not valid now.
    pub(crate) fn signed_by(&self, certificate: &CertificateDer<'_>) -> Option<Fingerprint> {
        issuer_of(certificate, &self.authorities, SystemTime::now()).map(Fingerprint::of)
    }
}

fn client(
    chain: Vec<CertificateDer<'static>>,
    key: &NodeKey,
    roots: Arc<RootCertStore>,
) -> Result<ClientConfig, CredentialsError> {
    // AES-128 is faster than the default, and as strong as the keys of the certificates.
    let mut provider = provider();
    let suites = &mut Arc::make_mut(&mut provider).cipher_suites;
    suites.sort_by_key(|it| it.suite() != rustls::CipherSuite::TLS13_AES_128_GCM_SHA256);
    let verifier = WebPkiServerVerifier::builder_with_provider(roots, provider.clone()).build()?;
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_webpki_verifier(verifier)
        .with_client_auth_cert(chain, key.for_tls())?;
    config.alpn_protocols = vec![H2.to_vec()];
    config.resumption = Resumption::disabled();
    Ok(config)
}

fn server(
    chain: Vec<CertificateDer<'static>>,
    key: &NodeKey,
    roots: Arc<RootCertStore>,
) -> Result<ServerConfig, CredentialsError> {
    let provider = provider_without_p384();
    let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider.clone())
        .allow_unauthenticated()
        .build()?;
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_client_cert_verifier(verifier)
        .with_single_cert(chain, key.for_tls())?;
    config.alpn_protocols = vec![H2.to_vec()];
    // Disable session resumption, because a resumed session could outlive its certificate.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

/// Finds the authority that signed a certificate. All authorities of a cluster have the same name,
/// so this function compares signatures instead.
fn issuer_of<'a>(
    certificate: &CertificateDer<'_>,
    authorities: &'a [CertificateDer<'static>],
    at: SystemTime,
) -> Option<&'a CertificateDer<'static>> {
    let leaf = webpki::EndEntityCert::try_from(certificate).ok()?;
    let algorithms = provider().signature_verification_algorithms;
    let at = UnixTime::since_unix_epoch(at.duration_since(UNIX_EPOCH).ok()?);
    authorities.iter().find(|authority| {
        let Ok(anchor) = webpki::anchor_from_trusted_cert(authority) else {
            return false;
        };
        let anchors = [anchor];
        let usage = webpki::KeyUsage::client_auth();
        let verified = leaf.verify_for_usage(algorithms.all, &anchors, &[], at, usage, None, None);
        verified.is_ok()
    })
}
