//! Issues certificates to registered nodes.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use fleet_model::{
    Command, State, Time,
    command::TrustChange,
    ids::{NodeId, RequestId},
};
use fleet_proto::internal::{NodeCertificate, RenewExpiredRequest, RenewExpiredResponse};
use fleet_trust::{CertificateDer, NodeName, PublicKey};
use tonic::Status;

use super::{authorities, verified_key};
use crate::{
    api::request_id,
    auth::access_control::not_a_member,
    auth::authority::{key_digest, sign},
    context::Context,
};

/// Signs a certificate for `key`, and records the key's digest and the expiry in the replicated
/// state.
pub(super) async fn issue(
    context: &Context,
    state: &State,
    request: &RequestId,
    node: NodeId,
    key: &PublicKey,
) -> Result<NodeCertificate, Status> {
    let registered = state
        .nodes
        .get(&node)
        .ok_or_else(|| not_a_member(state, node))?;
    let certificate = sign(
        context,
        state,
        node.0,
        &registered.roles,
        key,
        SystemTime::now(),
    )?;
    let command = Command::Trust(Box::new(TrustChange::Issue {
        node,
        key: key_digest(key),
        expires: Time(certificate.expires_unix_ms),
    }));
    context.submit(request, "node", &command).await?;
    Ok(certificate)
}

/// Renews an expired certificate. That certificate names the node, and the caller must prove that
/// it has the key recorded for that node. The new certificate is for that same key, so a replayed
/// request is of no use without the private key.
pub(super) async fn renew_expired(
    context: &Context,
    request: RenewExpiredRequest,
) -> Result<RenewExpiredResponse, Status> {
    let renewal = request.renewal.unwrap_or_default();
    let id = request_id(&renewal.request_id)?;
    let key = verified_key(&renewal.public_key, &renewal.proof, &renewal.request_id)?;
    let node = expired_node(context, &request.expired.unwrap_or_default())?;
    let state = context.quorum_read().await?;
    if !state.nodes.contains_key(&node) {
        return Err(not_a_member(&state, node));
    }
    if !state.may_renew_expired(node, &key_digest(&key)) {
        return Err(not_renewable(
            "the cluster has recorded another key for this node",
        ));
    }
    Ok(RenewExpiredResponse {
        certificate: Some(issue(context, &state, &id, node, &key).await?),
        authorities: authorities(&state),
    })
}

/// Returns the node of an expired but otherwise valid certificate. Fails if it is still valid.
fn expired_node(context: &Context, expired: &NodeCertificate) -> Result<NodeId, Status> {
    let credentials = context.node.trust.credentials();
    let certificate = CertificateDer::from(&*expired.certificate);
    if credentials.accepts(&certificate, SystemTime::now()) {
        return Err(Status::failed_precondition("the certificate is valid"));
    }
    let begins = UNIX_EPOCH + Duration::from_millis(expired.begins_unix_ms);
    NodeName::in_certificate(&certificate)
        .filter(|_| credentials.accepts(&certificate, begins))
        .map(|name| NodeId(name.node))
        .ok_or_else(|| not_renewable("the cluster does not trust its authority"))
}

fn not_renewable(reason: &str) -> Status {
    Status::permission_denied(format!(
        "the node certificate cannot be renewed: {reason}; remove the node with fleet node remove, \
         then run fleet node leave --force and fleet node join on it"
    ))
}
