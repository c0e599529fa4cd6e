//! The cluster's certificate authority. Its key is in the replicated state, encrypted with the
//! cluster key.

use std::{
    collections::BTreeSet,
    time::{SystemTime, UNIX_EPOCH},
};

use fleet_local::trust::AUTHORITY_KEY_PURPOSE;
use fleet_model::{State, Time, cluster::node::Role, command::NewAuthority, ids::Digest};
use fleet_proto::internal::NodeCertificate;
use fleet_trust::{
    Authority, AuthorityError, CertificateDer, Fingerprint, PublicKey, SealError, hex, sha256,
};

use crate::context::Context;

#[derive(Debug, thiserror::Error)]
pub(crate) enum SignError {
    #[error("this cluster has no authority yet")]
    None,
    #[error("cannot decrypt the key of the authority")]
    Sealed(#[from] SealError),
    #[error(transparent)]
    Authority(#[from] AuthorityError),
}

impl From<SignError> for tonic::Status {
    fn from(error: SignError) -> Self {
        tracing::error!(%error, "cannot sign a certificate");
        Self::internal("this node cannot sign certificates: see its log")
    }
}

/// Signs a node certificate. During a CA rotation, `trust.signing` selects one of the two CAs.
pub(crate) fn sign(
    context: &Context,
    state: &State,
    node: u64,
    roles: &BTreeSet<Role>,
    key: &PublicKey,
    now: SystemTime,
) -> Result<NodeCertificate, SignError> {
    let (_, authority) = state.trust.signing().ok_or(SignError::None)?;
    let cluster_key = context.cluster_key();
    let pkcs8 = cluster_key.open(AUTHORITY_KEY_PURPOSE, &authority.sealed_key)?;
    let certificate = CertificateDer::from(authority.certificate.to_vec());
    let authority = Authority::restore(&state.cluster.id, certificate, &pkcs8)?;
    let roles = roles.iter().map(|role| role.as_str());
    let signed = authority.sign(node, roles, key, now)?;
    Ok(NodeCertificate {
        certificate: signed.certificate.to_vec().into(),
        begins_unix_ms: to_model_time(signed.begins).0,
        expires_unix_ms: to_model_time(signed.expires).0,
    })
}

/// Generates a new CA and encrypts its key.
pub(crate) fn generate(
    cluster_key: &fleet_trust::ClusterKey,
    state: &State,
) -> Result<(NewAuthority, Fingerprint), SignError> {
    let authority = Authority::generate(&state.cluster.id, SystemTime::now())?;
    let new = NewAuthority {
        certificate: authority.certificate().as_ref().into(),
        sealed_key: cluster_key
            .seal(AUTHORITY_KEY_PURPOSE, &authority.to_pkcs8())
            .into(),
    };
    Ok((new, authority.fingerprint()))
}

/// Returns the number (the Raft log index at which it was added) and fingerprint of each trusted
/// CA.
pub(crate) fn fingerprints(state: &State) -> impl Iterator<Item = (u64, Fingerprint)> {
    state.trust.authorities.iter().map(|(number, authority)| {
        let certificate = CertificateDer::from(&*authority.certificate);
        (*number, Fingerprint::of(&certificate))
    })
}

/// Returns the digest under which the state stores a secret or a public key.
pub(crate) fn digest(bytes: &[u8]) -> Digest {
    let hex = hex(&sha256(bytes));
    // Cannot fail: a digest is any 64 lowercase hexadecimal digits.
    Digest::parse(&hex).unwrap_or_else(|| unreachable!("{hex} is a digest"))
}

pub(crate) fn key_digest(key: &PublicKey) -> Digest {
    digest(key.as_bytes())
}

pub(crate) fn to_model_time(at: SystemTime) -> Time {
    let since = at.duration_since(UNIX_EPOCH).unwrap_or_default();
    Time(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}
