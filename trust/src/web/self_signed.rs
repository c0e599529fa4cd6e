//! The self-signed certificate of a cluster.
//!
//! It is a certificate authority, and a name constraint limits it to the cluster's domain. Hosts
//! have the form `<service>.<environment>.<app>.<domain>`. A wildcard cannot cover that many
//! labels, and hosts change often, so the ingress signs a certificate for each host on demand. A
//! client that trusts the authority can verify all of them, for example with `curl --cacert`.

use std::time::{Duration, SystemTime};

use rcgen::{CertificateParams, GeneralSubtree, Issuer, NameConstraints};

use super::acme::for_server;
use super::content::WebCertificate;
use super::identity::Identity;
use crate::authority::{BACKDATE_MARGIN, authority_params, set_validity};
use crate::{AuthorityError, NodeKey, certificates_to_pem, key_to_pem};

/// The lifetime of the authority. It is long, because users install it in trust stores. The cluster
/// replaces it after two thirds of this time.
const LIFETIME: Duration = Duration::from_secs(15 * 365 * 86_400);

/// The lifetime of a host's certificate. Some clients refuse more than 398 days.
const HOST_LIFETIME: Duration = Duration::from_secs(90 * 86_400);

/// Returns a new key and a certificate for `host` that does not expire, for a server whose clients
/// want encryption and verify nothing.
pub fn self_signed_pem(host: &str) -> Result<String, AuthorityError> {
    let key = NodeKey::generate()?;
    let certificate = CertificateParams::new([host.to_owned()])?.self_signed(key.pair())?;
    Ok(key_to_pem(&key) + &certificates_to_pem([certificate.der()]))
}

/// Signs certificates for the hosts of one domain.
#[derive(Debug)]
pub struct SelfSignedIssuer {
    domain: String,
    certificate: Vec<u8>,
    key: NodeKey,
}

impl SelfSignedIssuer {
    /// Generates a new authority for `domain`. The cluster must store the result.
    ///
    /// # Errors
    /// If the domain is not valid in a certificate, or the system has no randomness.
    pub fn generate(domain: &str, now: SystemTime) -> Result<WebCertificate, AuthorityError> {
        let key = NodeKey::generate()?;
        let (begins, expires) = (now - BACKDATE_MARGIN, now + LIFETIME);
        let mut params = issuer(domain);
        // Valid from 1970, so that clients accept the certificate even if this clock is ahead.
        // `begins` is not in the certificate; the cluster uses it only to schedule the replacement.
        set_validity(&mut params, SystemTime::UNIX_EPOCH, expires)?;
        let certificate = params.self_signed(key.pair())?;
        Ok(WebCertificate {
            chain: vec![certificate.der().to_vec()],
            key: key.to_pkcs8(),
            common_name: common_name(domain),
            organization: String::new(),
            names: vec![domain.to_owned(), format!("*.{domain}")],
            begins,
            expires,
            chain_expires: None,
        })
    }

    /// Restores the issuer from its stored certificate and key.
    pub fn restore(domain: &str, certificate: &[u8], key: &[u8]) -> Result<Self, AuthorityError> {
        Ok(Self {
            domain: domain.to_owned(),
            certificate: certificate.to_vec(),
            key: NodeKey::from_pkcs8(key)?,
        })
    }

    /// Returns the DER certificate that clients must trust.
    #[must_use]
    pub fn certificate(&self) -> &[u8] {
        &self.certificate
    }

    /// Signs a certificate for `host`. If `host` is `None`, the certificate is for the domain and
    /// its direct subdomains.
    ///
    /// # Errors
    /// If the host is not valid in a certificate, or the clock is before 1970.
    pub fn identity(
        &self,
        host: Option<&str>,
        now: SystemTime,
    ) -> Result<Identity, AuthorityError> {
        let mut params = match host {
            Some(host) => for_server([host])?,
            None => for_server([self.domain.as_str(), &format!("*.{}", self.domain)])?,
        };
        // Use a random serial number. The default is derived from the key, which all hosts share.
        // Firefox refuses two certificates with the same issuer and serial number.
        params.serial_number = Some(rand::random::<[u8; 16]>().to_vec().into());
        set_validity(&mut params, now - BACKDATE_MARGIN, now + HOST_LIFETIME)?;
        params.use_authority_key_identifier_extension = true;
        let issuer = issuer(&self.domain);
        let issuer = Issuer::from_params(&issuer, self.key.pair());
        // All hosts share the issuer's key. Separate keys would add nothing, because the ingress
        // holds the issuer's key anyway, which can sign for all hosts.
        let signed = params.signed_by(&self.key.public(), &issuer)?;
        let chain = [signed.der().as_ref(), self.certificate.as_slice()];
        let invalid = |_| AuthorityError::Name(host.unwrap_or(&self.domain).to_owned());
        Identity::new(&chain, &self.key.to_pkcs8()).map_err(invalid)
    }
}

fn issuer(domain: &str) -> CertificateParams {
    let mut params = authority_params(&common_name(domain));
    params.name_constraints = Some(NameConstraints {
        permitted_subtrees: vec![GeneralSubtree::DnsName(domain.to_owned())],
        excluded_subtrees: Vec::new(),
    });
    params
}

fn common_name(domain: &str) -> String {
    format!("fleet self-signed for {domain}")
}
