//! The cryptography for ACME: certificate requests, TLS-ALPN-01 challenge certificates, and the TLS
//! configuration of its client.

use rcgen::{
    CertificateParams, CustomExtension, DistinguishedName, ExtendedKeyUsagePurpose, IsCa,
    KeyUsagePurpose, SanType,
};
use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, RootCertStore};

use super::blocks::Blocks;
use super::content::WebCertificate;
use super::faults::InvalidCertificate;
use super::identity::Identity;
use crate::{AuthorityError, NodeKey, pem, provider, sha256};

/// The ALPN id of a TLS-ALPN-01 challenge (RFC 8737, section 3).
pub const ACME_TLS_1: &[u8] = b"acme-tls/1";

impl WebCertificate {
    /// Returns a certificate signing request for `names`, as DER (PKCS #10).
    ///
    /// # Errors
    /// If a name is not valid in a certificate.
    pub fn signing_request<'a>(
        key: &NodeKey,
        names: impl IntoIterator<Item = &'a str>,
    ) -> Result<Vec<u8>, AuthorityError> {
        let params = for_hosts(names)?;
        let request = params.serialize_request(key.pair())?;
        Ok(request.der().to_vec())
    }

    /// Parses and validates the PEM chain that an authority issued for `key`. The leaf must be
    /// first.
    pub fn from_issued(chain: &str, key: &NodeKey) -> Result<Self, InvalidCertificate> {
        Self::read(&Blocks {
            certificate: chain.as_bytes().to_vec(),
            chain: Vec::new(),
            key: pem::key_to_pem(key).into_bytes(),
        })
    }
}

impl Identity {
    /// Returns the certificate for a TLS-ALPN-01 challenge (RFC 8737, section 3). It is
    /// self-signed, names only `host`, and contains the digest of `key_authorisation`.
    ///
    /// # Errors
    /// If the host is not valid in a certificate, or the system has no randomness.
    pub fn acme_challenge(host: &str, key_authorisation: &str) -> Result<Self, AuthorityError> {
        let key = NodeKey::generate()?;
        let mut params = for_server([host])?;
        params.custom_extensions = vec![CustomExtension::new_acme_identifier(&sha256(
            key_authorisation.as_bytes(),
        ))];
        let certificate = params.self_signed(key.pair())?;
        // Skip verification, because the verifier does not know the critical ACME extension and
        // would refuse it.
        Self::unchecked(&[certificate.der()], &key.to_pkcs8())
            .map_err(|_| AuthorityError::Name(host.to_owned()))
    }
}

/// Returns the parameters of a server's certificate.
pub(super) fn for_server<'a>(
    names: impl IntoIterator<Item = &'a str>,
) -> Result<CertificateParams, AuthorityError> {
    let mut params = for_hosts(names)?;
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    Ok(params)
}

fn for_hosts<'a>(
    names: impl IntoIterator<Item = &'a str>,
) -> Result<CertificateParams, AuthorityError> {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    for name in names {
        let invalid = |_| AuthorityError::Name(name.to_owned());
        let name = name.try_into().map_err(invalid)?;
        params.subject_alt_names.push(SanType::DnsName(name));
    }
    Ok(params)
}

/// Returns the TLS configuration of a client of public servers. Roots that cannot be parsed are ignored.
pub fn web_client_config(
    roots: impl IntoIterator<Item = CertificateDer<'static>>,
) -> Result<ClientConfig, rustls::Error> {
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(roots);
    Ok(ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12])?
        .with_root_certificates(store)
        .with_no_client_auth())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn a_challenge_certificate_contains_the_digest_of_the_key_authorisation() {
        let identity = Identity::acme_challenge("shop.test", "token.thumb").unwrap();
        let der = identity.certificate();
        let contains = |bytes: &[u8]| der.windows(bytes.len()).any(|window| window == bytes);
        // 1.3.6.1.5.5.7.1.31, critical, an octet string in an octet string (RFC 8737, 3).
        let extension = [
            &[0x06, 0x08, 0x2b, 6, 1, 5, 5, 7, 1, 31, 0x01, 0x01, 0xff][..],
            &[0x04, 0x22, 0x04, 0x20],
            &sha256(b"token.thumb"),
        ]
        .concat();
        assert!(contains(&extension) && contains(b"shop.test"));
        assert!(Identity::acme_challenge("ümlaut", "a.b").is_err());
    }

    #[test]
    fn a_signing_request_contains_the_hosts_and_the_public_key() {
        let key = NodeKey::generate().unwrap();
        let der = WebCertificate::signing_request(&key, ["a.shop.test", "b.shop.test"]).unwrap();
        for part in [&b"a.shop.test"[..], b"b.shop.test", key.public().as_bytes()] {
            assert!(der.windows(part.len()).any(|window| window == part));
        }
    }
}
