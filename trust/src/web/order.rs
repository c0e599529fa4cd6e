//! Sorts the certificates of a bundle into the order in which a server sends them.

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::content::{check_key, subject_and_issuer};
use crate::certificates_from_pem;

/// Returns the certificate that belongs to `key`, followed by its issuer, the issuer of that, and
/// so on, without duplicates. Certificates outside that path come last, so that validation reports
/// them. Both arguments are PEM.
///
/// Returns `None` if either argument is malformed or no certificate matches the key.
#[must_use]
pub fn ordered_chain(certificates: &str, key: &str) -> Option<Vec<CertificateDer<'static>>> {
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).ok()?;
    let mut rest = Vec::new();
    for certificate in certificates_from_pem(certificates).ok()? {
        if !rest.contains(&certificate) {
            rest.push(certificate);
        }
    }
    let matches_key = |der: &CertificateDer| check_key(&[der.to_vec()], key.secret_der()).is_ok();
    let mut next = Some(rest.iter().position(matches_key)?);
    let mut chain = Vec::new();
    while let Some(index) = next {
        let certificate = rest.remove(index);
        let (_, issuer) = subject_and_issuer(&certificate);
        next = rest
            .iter()
            .position(|other| subject_and_issuer(other).0 == issuer);
        chain.push(certificate);
    }
    chain.extend(rest);
    Some(chain)
}
