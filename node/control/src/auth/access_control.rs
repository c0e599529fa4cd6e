//! Authenticates and authorizes every call on the API port.
//!
//! Nodes present a certificate, and operators a token. Anonymous callers can only check health,
//! join, and renew an expired certificate; the last two carry credentials in the message. These
//! calls are read before the caller is authenticated, so their number per connection and their
//! duration are limited.
//!
//! A certificate grants only the roles that its node has in the current state, so removing a node
//! or a role takes effect at once. This module verifies a node id in the metadata of a call, and
//! [`crate::sessions`] verifies a node id in a message.

use std::{
    sync::Arc,
    task::{Context as Task, Poll},
    time::Duration,
};

use fleet_model::{State, cluster::node::Role, ids::NodeId};
use fleet_raft::FROM_NODE_METADATA;
use fleet_trust::{Caller, Peer};
use futures::future::{BoxFuture, Either, FutureExt as _, ready};
use http::{HeaderMap, Request, Response, header::AUTHORIZATION};
use tokio::{sync::Semaphore, time::timeout};
use tonic::{Status, body::Body};
use tower::{Layer, Service};

use crate::{
    auth::{authority::digest, user},
    cluster::membership,
    context::{Context, fingerprint},
};

/// The time limit of an anonymous call. A joining agent gives up after 15 s.
const ANONYMOUS_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Clone)]
pub(crate) struct AccessControlLayer(pub(crate) Arc<Context>);

impl<S> Layer<S> for AccessControlLayer {
    type Service = AccessControl<S>;

    fn layer(&self, inner: S) -> AccessControl<S> {
        AccessControl {
            context: self.0.clone(),
            inner,
        }
    }
}

#[derive(Clone)]
pub(crate) struct AccessControl<S> {
    context: Arc<Context>,
    inner: S,
}

impl<S, B> Service<Request<B>> for AccessControl<S>
where
    S: Service<Request<B>, Response = Response<Body>>,
    S::Future: Send + 'static,
    S::Error: Send + 'static,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = Either<
        user::Scoped<fingerprint::Scoped<S::Future>>,
        BoxFuture<'static, Result<Response<Body>, S::Error>>,
    >;

    fn poll_ready(&mut self, task: &mut Task<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(task)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let caller = request.extensions().get::<Caller>();
        let peer = caller.and_then(|caller| caller.peer.as_deref());
        let state = self.context.state.borrow();
        let has_state = self.context.is_own_cluster(&state);
        let path = request.uri().path();
        if let Err(status) = authorize(&state, has_state, path, peer, request.headers()) {
            return Either::Right(ready(Ok(status.into_http())).boxed());
        }
        // Rejects most calls while this node's state has diverged from that of the other replicas.
        if let Err(status) = crate::cluster::replica::admit(&self.context.consensus, path) {
            return Either::Right(ready(Ok(status.into_http())).boxed());
        }
        let allows_anonymous = matches!(access_for(path), Access::Anonymous);
        let anonymous = caller.filter(|caller| allows_anonymous && caller.peer.is_none());
        match anonymous.map(|caller| caller.anonymous_calls.clone()) {
            None => {
                let user = user::from_headers(request.headers());
                let call = fingerprint::scope(request.uri().clone(), self.inner.call(request));
                Either::Left(user::scope(user, call))
            }
            Some(permits) => {
                let call = self.inner.call(request);
                Either::Right(limit_anonymous(permits, ANONYMOUS_TIMEOUT, call).boxed())
            }
        }
    }
}

/// Runs an anonymous call with a concurrency limit and a time limit.
async fn limit_anonymous<E>(
    permits: Arc<Semaphore>,
    time_limit: Duration,
    call: impl Future<Output = Result<Response<Body>, E>>,
) -> Result<Response<Body>, E> {
    let Ok(_permit) = permits.try_acquire_owned() else {
        let status = Status::resource_exhausted("too many calls at once without a certificate");
        return Ok(status.into_http());
    };
    match timeout(time_limit, call).await {
        Ok(response) => response,
        Err(_) => Ok(Status::deadline_exceeded("the call took too long").into_http()),
    }
}

/// The callers that a method accepts.
#[derive(Clone, Copy, Debug)]
enum Access {
    Anonymous,
    /// Nodes that have one of the roles.
    Nodes(&'static [Role]),
    /// Operators, and nodes that have one of the roles.
    Operators(&'static [Role]),
}

fn access_for(path: &str) -> Access {
    use Role::{Control, Ingress, Worker};
    let call = path.strip_prefix('/').and_then(|path| path.split_once('/'));
    match call.unwrap_or((path.trim_start_matches('/'), "")) {
        // Not `Watch`, whose stream an anonymous caller could keep open indefinitely.
        ("grpc.health.v1.Health", "Check") => Access::Anonymous,
        ("fleet.internal.Membership", "Register" | "RenewExpired") => Access::Anonymous,
        ("fleet.internal.Membership", "ExchangeAddresses") => Access::Nodes(&[Control]),
        (
            "fleet.internal.Membership"
            | "fleet.internal.NodeReports"
            | "fleet.internal.GatewaySessions",
            _,
        ) => Access::Nodes(&Role::ALL),
        ("fleet.internal.WorkerSessions" | "fleet.internal.Tunnels", _) => Access::Nodes(&[Worker]),
        ("fleet.internal.IngressSessions", _) => Access::Nodes(&[Ingress]),
        ("fleet.internal.SshRelay" | "fleet.internal.Webhooks", _) => Access::Nodes(&[Ingress]),
        ("fleet.internal.Blobs", _) => Access::Nodes(&[Control, Worker]),
        // Only control nodes may call Raft, or a new internal service that has no rule yet.
        (service, _) if service.starts_with("fleet.internal.") => Access::Nodes(&[Control]),
        // Workers upload the results of builds by digest, as operators upload sources.
        ("fleet.v1.Blobs", "Has" | "Upload") => Access::Operators(&[Control, Worker]),
        // This covers the public API and reflection, so a new public method needs no rule. Control
        // nodes call them when they forward an operator's request.
        _ => Access::Operators(&[Control]),
    }
}

/// `has_state` is whether `state` is that of this node's cluster; see [`Context::is_own_cluster`].
fn authorize(
    state: &State,
    has_state: bool,
    path: &str,
    peer: Option<&Peer>,
    headers: &HeaderMap,
) -> Result<(), Status> {
    match access_for(path) {
        Access::Anonymous => Ok(()),
        Access::Nodes(roles) => {
            let peer = peer.ok_or_else(no_certificate)?;
            check_node(state, peer, roles)?;
            check_claimed_id(peer, headers)
        }
        Access::Operators(roles) => {
            let presented = headers.get(AUTHORIZATION).map(http::HeaderValue::as_bytes);
            if has_state && is_operator(state, presented.unwrap_or_default()) {
                return Ok(());
            }
            match peer {
                Some(peer) => check_node(state, peer, roles),
                // No token can be checked yet: the local state is still empty or, during a restore,
                // is that of the backed-up cluster.
                None if !has_state => Err(Status::unavailable(
                    "this node does not have its cluster's state yet; try again in a moment",
                )),
                // The same message for a missing and for a wrong token.
                None => Err(Status::unauthenticated("missing or wrong operator token")),
            }
        }
    }
}

/// Returns whether a header carries the operator token. Compares digests in constant time.
fn is_operator(state: &State, header: &[u8]) -> bool {
    let Some(expected) = &state.trust.operator else {
        return false;
    };
    let presented = header.strip_prefix(b"Bearer ").unwrap_or_default();
    let presented = digest(presented);
    let pairs = expected.as_str().bytes().zip(presented.as_str().bytes());
    let difference = pairs.fold(0, |bits, (a, b)| bits | (a ^ b));
    std::hint::black_box(difference) == 0
}

/// Checks that the certificate has one of the roles, and that the state does not contradict it.
fn check_node(state: &State, peer: &Peer, roles: &[Role]) -> Result<(), Status> {
    let id = NodeId(peer.name.node);
    if !state.is_authorized_peer(id) {
        return Err(not_a_member(state, id));
    }
    let registered = state.nodes.get(&id);
    let has = |role: &&Role| {
        peer.name.has_role(role.as_str()) && registered.is_none_or(|node| node.has(**role))
    };
    match roles.iter().find(has) {
        Some(_) => Ok(()),
        None => Err(Status::permission_denied(format!(
            "the certificate of node {id} does not permit this call"
        ))),
    }
}

/// Checks that a node id in the metadata matches the certificate.
fn check_claimed_id(peer: &Peer, headers: &HeaderMap) -> Result<(), Status> {
    let Some(claimed) = headers.get(FROM_NODE_METADATA) else {
        return Ok(());
    };
    let claimed = claimed.to_str().ok().and_then(|id| id.parse().ok());
    if claimed == Some(peer.name.node) {
        return Ok(());
    }
    Err(wrong_node_id(peer.name.node))
}

/// Returns the error for a node that claims the id of another node.
pub(crate) fn wrong_node_id(node: u64) -> Status {
    Status::permission_denied(format!("the certificate belongs to node {node}"))
}

/// Returns the error for a node that is not a member of the cluster.
pub(crate) fn not_a_member(state: &State, node: NodeId) -> Status {
    match membership::removal_message(state, node) {
        Some(removal_message) => Status::permission_denied(removal_message),
        None => Status::permission_denied(format!("node {node} is not yet in this cluster")),
    }
}

/// Returns the calling node. [`AccessControl`] has already rejected calls that lack a certificate.
pub(crate) fn calling_node<M>(call: &tonic::Request<M>) -> Result<Arc<Peer>, Status> {
    let caller = call.extensions().get::<Caller>();
    caller
        .and_then(|caller| caller.peer.clone())
        .ok_or_else(no_certificate)
}

fn no_certificate() -> Status {
    Status::unauthenticated("this call needs the certificate of a node")
}

#[cfg(test)]
mod tests;
