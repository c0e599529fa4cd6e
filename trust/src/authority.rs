//! The certificate authority of a cluster, which signs the certificates of its nodes.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyUsagePurpose, SanType, date_time_ymd,
};
use rustls::pki_types::CertificateDer;

use crate::{Fingerprint, NodeKey, NodeName, PublicKey};

/// The lifetime of a node's certificate, the same as in Docker Swarm.
pub const NODE_CERTIFICATE_LIFETIME: Duration = Duration::from_secs(90 * 86_400);

/// Backdates a certificate, so that a peer with a slow clock accepts it. For a node's certificate,
/// it changes only [`SignedCertificate::begins`].
pub(crate) const BACKDATE_MARGIN: Duration = Duration::from_secs(3600);

/// The lifetime of the authority's certificate. It is long, because an authority is meant to be
/// replaced explicitly (rotated), not to expire.
const AUTHORITY_LIFETIME: Duration = Duration::from_secs(20 * 365 * 86_400);

/// The key and the self-signed certificate of an authority.
#[derive(Debug)]
pub struct Authority {
    cluster: String,
    key: NodeKey,
    certificate: CertificateDer<'static>,
}

/// A certificate for a node.
#[derive(Clone, Debug)]
pub struct SignedCertificate {
    pub certificate: CertificateDer<'static>,
    /// The nominal start of the lifetime. The certificate itself is valid from 1970.
    pub begins: SystemTime,
    pub expires: SystemTime,
}

#[derive(Debug, thiserror::Error)]
pub enum AuthorityError {
    #[error("cannot create a certificate")]
    Make(#[from] rcgen::Error),
    #[error("{0:?} cannot be part of a certificate")]
    Name(String),
    #[error("the clock of this machine is before 1970")]
    Clock,
}

impl Authority {
    /// # Errors
    /// If the system has no randomness, or the clock is before 1970.
    pub fn generate(cluster: &str, now: SystemTime) -> Result<Self, AuthorityError> {
        let key = NodeKey::generate()?;
        let mut params = issuer(cluster);
        set_validity(&mut params, now - BACKDATE_MARGIN, now + AUTHORITY_LIFETIME)?;
        let certificate = params.self_signed(key.pair())?.der().clone();
        Ok(Self {
            cluster: cluster.to_owned(),
            key,
            certificate,
        })
    }

    /// Restores an authority from its stored certificate and key.
    pub fn restore(
        cluster: &str,
        certificate: CertificateDer<'static>,
        pkcs8: &[u8],
    ) -> Result<Self, AuthorityError> {
        Ok(Self {
            cluster: cluster.to_owned(),
            key: NodeKey::from_pkcs8(pkcs8)?,
            certificate,
        })
    }

    #[must_use]
    pub fn certificate(&self) -> &CertificateDer<'static> {
        &self.certificate
    }

    #[must_use]
    pub fn fingerprint(&self) -> Fingerprint {
        Fingerprint::of(&self.certificate)
    }

    /// Returns the private key. Before storing it, the caller must encrypt it with the cluster key,
    /// a symmetric key that the control nodes share.
    #[must_use]
    pub fn to_pkcs8(&self) -> Vec<u8> {
        self.key.to_pkcs8()
    }

    /// Signs a certificate for `key` as the node `id` with these roles.
    ///
    /// # Errors
    /// If a name is not valid in a certificate.
    pub fn sign(
        &self,
        id: u64,
        roles: impl IntoIterator<Item = impl Into<String>>,
        key: &PublicKey,
        now: SystemTime,
    ) -> Result<SignedCertificate, AuthorityError> {
        let name = NodeName {
            cluster: self.cluster.clone(),
            node: id,
            roles: roles.into_iter().map(Into::into).collect(),
        };
        let (begins, expires) = (now - BACKDATE_MARGIN, now + NODE_CERTIFICATE_LIFETIME);
        let invalid = |_| AuthorityError::Name(name.uri());
        let mut params = CertificateParams::default();
        // Valid from 1970: a later start date protects nothing here. It would only make the
        // certificate unusable if this clock is ahead or another is behind.
        set_validity(&mut params, UNIX_EPOCH, expires)?;
        params.distinguished_name = common_name(&format!("fleet node {id}"));
        params.subject_alt_names = vec![SanType::URI(name.uri().try_into().map_err(invalid)?)];
        for host in name.hosts() {
            let host = host.try_into().map_err(invalid)?;
            params.subject_alt_names.push(SanType::DnsName(host));
        }
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        params.use_authority_key_identifier_extension = true;
        let issuer = issuer(&self.cluster);
        let issuer = Issuer::from_params(&issuer, self.key.pair());
        Ok(SignedCertificate {
            certificate: params.signed_by(key, &issuer)?.der().clone(),
            begins,
            expires,
        })
    }
}

/// Returns the parameters of a cluster's authority. All its authorities have the same name and
/// differ only in their keys.
fn issuer(cluster: &str) -> CertificateParams {
    authority_params(&format!("fleet authority of {cluster}"))
}

pub(crate) fn authority_params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = common_name(name);
    // It may sign only leaf certificates.
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params
}

fn common_name(name: &str) -> DistinguishedName {
    let mut distinguished = DistinguishedName::new();
    distinguished.push(DnType::CommonName, name);
    distinguished
}

/// Sets the validity period, rounded down to whole seconds.
pub(crate) fn set_validity(
    params: &mut CertificateParams,
    begins: SystemTime,
    expires: SystemTime,
) -> Result<(), AuthorityError> {
    let since_epoch = |at: SystemTime| {
        let since_epoch = at.duration_since(UNIX_EPOCH);
        since_epoch.map(|since_epoch| Duration::from_secs(since_epoch.as_secs()))
    };
    let epoch = date_time_ymd(1970, 1, 1);
    let (Ok(begins), Ok(expires)) = (since_epoch(begins), since_epoch(expires)) else {
        return Err(AuthorityError::Clock);
    };
    params.not_before = epoch + begins;
    params.not_after = epoch + expires;
    Ok(())
}
