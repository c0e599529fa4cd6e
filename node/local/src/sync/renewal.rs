//! The two calls that replace the certificate of a node: before and after it expires.

use std::time::{Duration, SystemTime};

use fleet_proto::internal as wire;
use fleet_proto::internal::membership_client::MembershipClient;
use fleet_trust::{CertificateDer, ExpectedPeer, NodeKey};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

use crate::clock::to_unix_ms;
use crate::config::Node;
use crate::trust::{CertificateWithKey, FilesError, TrustError, read_or_create_key};

#[derive(Debug, thiserror::Error)]
pub(super) enum RenewError {
    #[error("could not connect to a control node")]
    Connect(#[from] tonic::transport::Error),
    #[error("{}", .0.message())]
    Refused(Box<Status>),
    #[error(transparent)]
    Trust(#[from] TrustError),
    #[error(transparent)]
    Files(#[from] FilesError),
    #[error("could not sign the request")]
    Proof(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error(
        "the response has no certificate that is valid now; check the clocks: fleet cluster status"
    )]
    Unusable,
}

impl From<Status> for RenewError {
    fn from(status: Status) -> Self {
        Self::Refused(Box::new(status))
    }
}

impl RenewError {
    pub(super) fn code(&self) -> Code {
        match self {
            Self::Connect(_) => Code::Unavailable,
            Self::Refused(status) => status.code(),
            _ => Code::Internal,
        }
    }
}

/// Replaces the key and the certificate, authenticated by the current certificate.
pub(super) async fn renew(
    node: &Node,
    client: &mut MembershipClient<Channel>,
) -> Result<(), RenewError> {
    // The key is stored before the call, because the cluster may commit it although the response is
    // lost.
    let paths = node.paths();
    let key = read_or_create_key(paths.renewal_key(), &paths)?;
    let response = client.renew(request(&key)?).await?.into_inner();
    install(node, response.certificate, key)
}

/// Replaces an expired certificate. The node authenticates with the key that the cluster has on
/// record for it.
pub(super) async fn renew_expired(node: &Node, control: &Endpoint) -> Result<(), RenewError> {
    let paths = node.paths();
    let current = CertificateWithKey::read(&paths)?;
    let expired = wire::NodeCertificate {
        certificate: current.certificate.to_vec().into(),
        begins_unix_ms: to_unix_ms(current.begins),
        expires_unix_ms: to_unix_ms(current.expires),
    };
    let channel = node
        .trust
        .connect_anonymously(control, ExpectedPeer::Control)
        .await?;
    let mut client = MembershipClient::new(channel);
    match renew_with_key(node, &mut client, expired.clone(), current.key).await {
        // The cluster may have committed the key of a renewal whose response was lost.
        Err(error) if error.code() == Code::PermissionDenied && paths.renewal_key().exists() => {
            let key = read_or_create_key(paths.renewal_key(), &paths)?;
            renew_with_key(node, &mut client, expired, key).await
        }
        result => result,
    }
}

async fn renew_with_key(
    node: &Node,
    client: &mut MembershipClient<Channel>,
    expired: wire::NodeCertificate,
    key: NodeKey,
) -> Result<(), RenewError> {
    let request = wire::RenewExpiredRequest {
        expired: Some(expired),
        renewal: Some(request(&key)?),
    };
    let response = client.renew_expired(request).await?.into_inner();
    node.trust
        .update_authorities(&node.paths(), &response.authorities)?;
    install(node, response.certificate, key)
}

fn request(key: &NodeKey) -> Result<wire::RenewRequest, RenewError> {
    let request_id = format!("renew-{:032x}", rand::random::<u128>());
    let proof = key
        .prove(&request_id)
        .map_err(|error| RenewError::Proof(error.into()))?;
    Ok(wire::RenewRequest {
        request_id,
        public_key: key.public().as_bytes().to_vec().into(),
        proof: proof.0.into(),
    })
}

fn install(
    node: &Node,
    certificate: Option<wire::NodeCertificate>,
    key: NodeKey,
) -> Result<(), RenewError> {
    let certificate_with_key =
        CertificateWithKey::from_wire(certificate.ok_or(RenewError::Unusable)?, key);
    let credentials = node.trust.credentials();
    if !credentials.accepts(&certificate_with_key.certificate, SystemTime::now()) {
        return Err(RenewError::Unusable);
    }
    let paths = node.paths();
    certificate_with_key.write(&paths)?;
    // If the file stays, the next renewal uses the same key again.
    let _ = std::fs::remove_file(paths.renewal_key());
    node.trust.reload(&paths)?;
    tracing::info!("the certificate of this node is renewed");
    Ok(())
}

impl CertificateWithKey {
    /// Combines a received certificate with the key that it was requested for.
    #[must_use]
    pub fn from_wire(wire: wire::NodeCertificate, key: NodeKey) -> Self {
        let at = |ms| SystemTime::UNIX_EPOCH + Duration::from_millis(ms);
        Self {
            certificate: CertificateDer::from(wire.certificate.to_vec()),
            key,
            begins: at(wire.begins_unix_ms),
            expires: at(wire.expires_unix_ms),
        }
    }
}
