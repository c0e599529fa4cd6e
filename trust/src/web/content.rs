//! Parses a certificate and checks that its chain and key match.
//!
//! Expiry is not checked here, because the state machine checks it against the time in the Raft log
//! entry.

use std::time::{SystemTime, UNIX_EPOCH};

use ring::rsa;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use webpki::{EndEntityCert, Error as VerifyError, KeyUsage};

use super::blocks::{Blocks, Sections};
use super::faults::{Block, Fault, InvalidCertificate};
use super::fields::Fields;
use super::identity::{Identity, IdentityError};
use crate::provider;

/// A validated server certificate with its chain and key.
#[derive(Clone)]
pub struct WebCertificate {
    /// The DER certificates, with the leaf first. Each is signed by the next.
    pub chain: Vec<Vec<u8>>,
    /// The DER private key. The caller must encrypt it with the cluster key before storing it.
    pub key: Vec<u8>,
    /// The common name of the subject, or empty.
    pub common_name: String,
    pub organization: String,
    /// The host names, in lower case. The first label may be `*`.
    pub names: Vec<String>,
    pub begins: SystemTime,
    pub expires: SystemTime,
    /// The earliest expiry among the issuers in the chain.
    pub chain_expires: Option<SystemTime>,
}

impl WebCertificate {
    /// Parses and validates the three PEM texts (blocks) of an upload: certificate, chain and key.
    /// Returns the first error, and the block that contains it.
    pub fn read(blocks: &Blocks) -> Result<Self, InvalidCertificate> {
        let Sections {
            certificates,
            chain_start,
            key,
        } = blocks.sections()?;
        let mut fields = Vec::new();
        for (at, der) in certificates.iter().enumerate() {
            // `chain_start` is the number of certificates that came from the certificate block.
            let (block, section) = match at < chain_start {
                true => (Block::Certificate, at),
                false => (Block::Chain, at - chain_start),
            };
            let certificate = CertificateDer::from(&**der);
            let parsed = EndEntityCert::try_from(&certificate);
            let fault = match parsed {
                Err(VerifyError::UnsupportedCertVersion) => Fault::OldVersion(section + 1),
                _ => Fault::NotX509(section + 1),
            };
            let entry = Fields::read(der).filter(|_| parsed.is_ok());
            fields.push(entry.ok_or_else(|| block.with_fault(fault))?);
        }
        // Check the key first, because a weak key would otherwise be reported as a bad signature.
        check_key(&certificates, &key).map_err(|fault| {
            let matches_key = |at: usize| check_key(&certificates[at..], &key).is_ok();
            match fault {
                Fault::OtherKey if (1..certificates.len()).any(matches_key) => {
                    Block::Certificate.with_fault(Fault::NotFirst)
                }
                fault => Block::Key.with_fault(fault),
            }
        })?;
        let names = server_names(&certificates[0], &fields[0]);
        let names = names.map_err(|fault| Block::Certificate.with_fault(fault))?;
        check_chain(&certificates, &fields, chain_start)?;
        Ok(Self {
            key,
            names,
            common_name: fields[0].common_name.clone(),
            organization: fields[0].organization.clone(),
            begins: fields[0].begins,
            expires: fields[0].expires,
            chain_expires: fields[1..].iter().map(|entry| entry.expires).min(),
            chain: certificates,
        })
    }
}

impl std::fmt::Debug for WebCertificate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "WebCertificate({:?})", self.names)
    }
}

/// Returns the common name of a certificate's issuer. It is empty if there is none or the
/// certificate is invalid.
#[must_use]
pub fn issuer_common_name(certificate: &[u8]) -> String {
    Fields::read(certificate).map_or_else(String::new, |it| it.issuer_name)
}

/// Checks that a certificate is valid for a server, and returns its host names.
fn server_names(der: &[u8], fields: &Fields) -> Result<Vec<String>, Fault> {
    let (subject, issuer) = subject_and_issuer(der);
    let result = verify_alone(der, fields);
    let is_authority = matches!(result, Err(VerifyError::CaUsedAsEndEntity));
    match result {
        Ok(()) | Err(VerifyError::UnknownIssuer) => {}
        Err(error) if is_unsupported_algorithm(&error) => {}
        // `openssl req -x509` marks every self-signed certificate as a CA. Accept it here; a real
        // CA is rejected below, because it names no host.
        Err(VerifyError::CaUsedAsEndEntity) if subject == issuer => {}
        Err(VerifyError::CaUsedAsEndEntity) => return Err(Fault::Authority),
        Err(VerifyError::RequiredEkuNotFoundContext(_)) => return Err(Fault::Usage),
        Err(error) => return Err(Fault::Invalid(error.to_string())),
    }
    let der = CertificateDer::from(der);
    let parsed = EndEntityCert::try_from(&der).map_err(|_| Fault::NotX509(1))?;
    let mut names: Vec<String> = parsed
        .valid_dns_names()
        .map(str::to_ascii_lowercase)
        .collect();
    names.sort_unstable();
    names.dedup();
    match names.is_empty() {
        true if is_authority => Err(Fault::Authority),
        true => Err(Fault::NoNames),
        false => Ok(names),
    }
}

/// Verifies a certificate with itself as the root. webpki first runs the checks that do not depend
/// on the issuer.
fn verify_alone(der: &[u8], fields: &Fields) -> Result<(), VerifyError> {
    verify(&[der.to_vec()], fields.begins)
}

/// Verifies that each certificate is signed by the next, with the last one as the root.
fn verify(chain: &[Vec<u8>], at: SystemTime) -> Result<(), VerifyError> {
    let chain: Vec<_> = chain
        .iter()
        .map(|der| CertificateDer::from(&**der))
        .collect();
    let [leaf, others @ ..] = chain.as_slice() else {
        return Err(VerifyError::UnknownIssuer);
    };
    let (last, intermediates) = others.split_last().unwrap_or((leaf, &[]));
    let anchors = [webpki::anchor_from_trusted_cert(last)?];
    let at = at.duration_since(UNIX_EPOCH).unwrap_or_default();
    let algorithms = provider().signature_verification_algorithms;
    EndEntityCert::try_from(leaf)?
        .verify_for_usage(
            algorithms.all,
            &anchors,
            intermediates,
            UnixTime::since_unix_epoch(at),
            KeyUsage::server_auth(),
            None,
            None,
        )
        .map(|_| ())
}

fn check_chain(
    chain: &[Vec<u8>],
    fields: &[Fields],
    chain_start: usize,
) -> Result<(), InvalidCertificate> {
    let [leaf, others @ ..] = chain else {
        return Ok(());
    };
    if others.is_empty() {
        return Ok(());
    }
    // If the certificate block had several certificates, it contained the chain.
    let block = if chain_start > 1 {
        Block::Certificate
    } else {
        Block::Chain
    };
    check_order(chain, leaf, others).map_err(|fault| block.with_fault(fault))?;
    for (der, fields) in others.iter().zip(&fields[1..]) {
        if !matches!(
            verify_alone(der, fields),
            Err(VerifyError::CaUsedAsEndEntity)
        ) {
            return Err(block.with_fault(Fault::MayNotSign(fields.common_name.clone())));
        }
    }
    let begins = fields.iter().map(|entry| entry.begins).max();
    let ends = fields.iter().map(|entry| entry.expires).min();
    let (Some(begins), true) = (begins, begins <= ends) else {
        return Err(block.with_fault(Fault::DisjointValidity));
    };
    match verify(chain, begins) {
        Err(error) if !is_unsupported_algorithm(&error) => {
            Err(block.with_fault(Fault::Path(error.to_string())))
        }
        _ => Ok(()),
    }
}

/// Whether the signature algorithm is unsupported here. Such a chain is accepted, because clients
/// may support it.
fn is_unsupported_algorithm(error: &VerifyError) -> bool {
    matches!(
        error,
        VerifyError::UnsupportedSignatureAlgorithmContext(_)
            | VerifyError::UnsupportedSignatureAlgorithmForPublicKeyContext(_)
    )
}

/// Checks the order of the chain by the subject and issuer names.
fn check_order(chain: &[Vec<u8>], leaf: &[u8], others: &[Vec<u8>]) -> Result<(), Fault> {
    if others.iter().any(|other| other == leaf) {
        return Err(Fault::Repeats);
    }
    let mut rest = others.iter().enumerate();
    if rest.any(|(at, entry)| others[at + 1..].contains(entry)) {
        return Err(Fault::Duplicate);
    }
    let subject_and_issuer: Vec<(Vec<u8>, Vec<u8>)> =
        chain.iter().map(|der| subject_and_issuer(der)).collect();
    let issuer_at = |at: usize| &subject_and_issuer[at].1;
    let name_at =
        |at: usize| Fields::read(&chain[at]).map_or_else(String::new, |it| it.common_name);
    for at in 0..subject_and_issuer.len() - 1 {
        if *issuer_at(at) == subject_and_issuer[at + 1].0 {
            continue;
        }
        let issuer_is_in_chain = subject_and_issuer[1..]
            .iter()
            .any(|(subject, _)| subject == issuer_at(at));
        if at == 0 && !issuer_is_in_chain {
            let issuer = issuer_common_name(&chain[0]);
            return Err(Fault::NotIssuer { issuer });
        }
        // If the leaf's issuer is later in the chain, the first entry after the leaf is misplaced.
        let position = at.max(1);
        let name = name_at(position);
        return Err(Fault::Order { position, name });
    }
    Ok(())
}

/// Returns the subject and the issuer as DER.
pub(super) fn subject_and_issuer(der: &[u8]) -> (Vec<u8>, Vec<u8>) {
    let der = CertificateDer::from(der);
    match EndEntityCert::try_from(&der) {
        Ok(parsed) => (parsed.subject().to_vec(), parsed.issuer().to_vec()),
        Err(_) => (Vec::new(), Vec::new()),
    }
}

pub(super) fn check_key(chain: &[Vec<u8>], key: &[u8]) -> Result<(), Fault> {
    let typed = PrivateKeyDer::try_from(key).map_err(|_| Fault::Kind)?;
    let rsa = match &typed {
        PrivateKeyDer::Pkcs1(der) => rsa::KeyPair::from_der(der.secret_pkcs1_der()).err(),
        PrivateKeyDer::Pkcs8(der) => rsa::KeyPair::from_pkcs8(der.secret_pkcs8_der()).err(),
        _ => None,
    };
    // Compare the error text, because ring has no other way to report that a key is too short.
    if rsa.is_some_and(|rejected| rejected.to_string() == "TooSmall") {
        return Err(Fault::WeakKey);
    }
    match Identity::new(chain, key) {
        Ok(_) => Ok(()),
        Err(IdentityError::OtherKey) => Err(Fault::OtherKey),
        Err(IdentityError::Key | IdentityError::Certificate) => Err(Fault::Kind),
    }
}
