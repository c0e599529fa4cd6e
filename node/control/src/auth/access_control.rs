//! Authenticates every call on the API port, and authorizes those of nodes. `api::gate` authorizes
//! the public ones.
//!
//! Nodes present a certificate, and users a token. Anonymous callers can only check health, sign
//! in, join, and renew an expired certificate; the last three carry credentials in the message.
//! These calls are read before the caller is authenticated, so their number per connection and
//! their duration are limited.
//!
//! A certificate grants only the roles that its node has in the current state, so removing a node
//! or a role takes effect at once. This module verifies a node id in the metadata of a call, and
//! [`crate::sessions`] verifies a node id in a message.

use std::{
    sync::Arc,
    task::{Context as Task, Poll},
    time::Duration,
};

use fleet_model::{
    State, Time,
    cluster::node::Role,
    ids::NodeId,
    rules::permission::Principal,
    team::{Credential, token_id},
};
use fleet_raft::FROM_NODE_METADATA;
use fleet_trust::{Caller as Client, Peer};
use futures::future::{BoxFuture, Either, FutureExt as _, ready};
use http::{HeaderMap, Request, Response, header::AUTHORIZATION};
use tokio::{sync::Semaphore, time::timeout};
use tonic::{Code, Status, body::Body};
use tower::{Service, ServiceExt as _};

use crate::{
    auth::{authority::digest, caller::Caller, tokens},
    cluster::membership,
    context::{Context, fingerprint},
    errors::{rejected, with_reason},
};

/// The time limit of an anonymous call. A joining agent gives up after 15 s.
const ANONYMOUS_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Clone)]
pub(crate) struct AccessControl<S> {
    pub(crate) context: Arc<Context>,
    pub(crate) inner: S,
}

impl<S, B> Service<Request<B>> for AccessControl<S>
where
    S: Service<Request<B>, Response = Response<Body>> + Clone + Send + 'static,
    B: Send + 'static,
    S::Future: Send + 'static,
    S::Error: Send + 'static,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = Either<
        fingerprint::Scoped<S::Future>,
        BoxFuture<'static, Result<Response<Body>, S::Error>>,
    >;

    fn poll_ready(&mut self, task: &mut Task<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(task)
    }

    fn call(&mut self, mut request: Request<B>) -> Self::Future {
        let refuse = |status: Status| Either::Right(ready(Ok(status.into_http())).boxed());
        let Some(client) = request.extensions().get::<Client>().cloned() else {
            return refuse(no_certificate());
        };
        let (uri, permits) = (request.uri().clone(), client.anonymous_calls.clone());
        match admit(&self.context, &client, &mut request) {
            Ok(())
                if client.peer.is_none() && matches!(access_for(uri.path()), Access::Anonymous) =>
            {
                let call = self.inner.call(request);
                Either::Right(limit_anonymous(permits, ANONYMOUS_TIMEOUT, call).boxed())
            }
            Ok(()) => Either::Left(fingerprint::scope(uri, self.inner.call(request))),
            // The token may be newer than the state of this node.
            Err(status)
                if status.code() == Code::Unauthenticated
                    && bearer(request.headers()).starts_with(tokens::PREFIX.as_bytes()) =>
            {
                let Self { context, inner } = self.clone();
                Either::Right(Box::pin(async move {
                    let current = catch_up(&context, &permits).await;
                    match current.and_then(|()| admit(&context, &client, &mut request)) {
                        Ok(()) => fingerprint::scope(uri, inner.oneshot(request)).await,
                        Err(status) => Ok(status.into_http()),
                    }
                }))
            }
            Err(status) => refuse(status),
        }
    }
}

/// Adds the [`Caller`] to a public request.
fn admit<B>(context: &Context, client: &Client, request: &mut Request<B>) -> Result<(), Status> {
    let (state, path, headers) = (
        context.state.borrow(),
        request.uri().path(),
        request.headers(),
    );
    let now = context.is_own_cluster(&state).then(|| context.now());
    let credential = authorize(&state, now, path, client.peer.as_deref(), headers)?;
    if !matches!(credential, Credential::Anonymous) {
        client.probation.end();
    }
    // Rejects most calls while this node's state has diverged from that of the other replicas.
    crate::cluster::replica::admit(&context.consensus, path)?;
    if path.starts_with("/fleet.v1.") {
        let (peer, address) = (client.peer.as_deref(), client.address.ip());
        let control = peer.filter(|peer| check_node(&state, peer, &[Role::Control]).is_ok());
        let forwarded = control.and_then(|_| Caller::forwarded(headers, address));
        let caller = forwarded.unwrap_or_else(|| Caller::new(credential, address, headers));
        request.extensions_mut().insert(caller);
    }
    Ok(())
}

async fn catch_up(context: &Context, permits: &Semaphore) -> Result<(), Status> {
    let _permit = permits.acquire().await;
    context.quorum_read().await?;
    Ok(())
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
    /// Callers with a token, and nodes that have one of the roles.
    Users(&'static [Role]),
}

fn access_for(path: &str) -> Access {
    use Role::{Control, Ingress, Worker};
    let call = path.strip_prefix('/').and_then(|path| path.split_once('/'));
    match call.unwrap_or((path.trim_start_matches('/'), "")) {
        // Not `Watch`, whose stream an anonymous caller could keep open indefinitely.
        ("grpc.health.v1.Health", "Check") => Access::Anonymous,
        ("fleet.v1.SignIn", _) => Access::Anonymous,
        ("fleet.internal.Membership", "Register" | "RenewExpired") => Access::Anonymous,
        ("fleet.internal.Membership", "ExchangeAddresses") => Access::Nodes(&[Control]),
        (
            "fleet.internal.Membership"
            | "fleet.internal.NodeReports"
            | "fleet.internal.GatewaySessions",
            _,
        ) => Access::Nodes(&Role::ALL),
        (
            "fleet.internal.WorkerSessions"
            | "fleet.internal.Tunnels"
            | "fleet.internal.BlobSources",
            _,
        ) => Access::Nodes(&[Worker]),
        ("fleet.internal.IngressSessions", _) => Access::Nodes(&[Ingress]),
        ("fleet.internal.SshRelay" | "fleet.internal.Webhooks" | "fleet.internal.Web", _) => {
            Access::Nodes(&[Ingress])
        }
        ("fleet.internal.Blobs", _) => Access::Nodes(&[Control, Worker]),
        // Only control nodes may call Raft, or a new internal service that has no rule yet.
        (service, _) if service.starts_with("fleet.internal.") => Access::Nodes(&[Control]),
        // Workers upload the results of builds by digest, as operators upload sources.
        ("fleet.v1.Blobs", "Has" | "Upload") => Access::Users(&[Control, Worker]),
        // Reflection, and the public API, which control nodes call when they forward a request.
        _ => Access::Users(&[Control]),
    }
}

/// `now` is `None` unless `state` is that of this node's cluster; see [`Context::is_own_cluster`].
fn authorize(
    state: &State,
    now: Option<Time>,
    path: &str,
    peer: Option<&Peer>,
    headers: &HeaderMap,
) -> Result<Credential, Status> {
    let node = |peer: &Peer, roles| {
        check_node(state, peer, roles).map(|()| Credential::Node(NodeId(peer.name.node)))
    };
    match access_for(path) {
        Access::Anonymous => Ok(Credential::Anonymous),
        Access::Nodes(roles) => {
            let peer = peer.ok_or_else(no_certificate)?;
            node(peer, roles).and_then(|node| check_claimed_id(peer, headers).map(|()| node))
        }
        Access::Users(roles) => {
            // The local state is still empty or, during a restore, is that of the backed-up cluster.
            let early = || {
                Status::unavailable(
                    "this node does not have its cluster's state yet; try again in a moment",
                )
            };
            let token = now
                .ok_or_else(early)
                .and_then(|now| authenticate(state, bearer(headers), now));
            token.or_else(|refusal| node(peer.ok_or(refusal)?, roles))
        }
    }
}

fn bearer(headers: &HeaderMap) -> &[u8] {
    let header = headers.get(AUTHORIZATION).map(http::HeaderValue::as_bytes);
    header
        .and_then(|it| it.strip_prefix(b"Bearer "))
        .unwrap_or_default()
}

/// Only digests are compared, so the time that it takes reveals nothing about a token.
fn authenticate(state: &State, token: &[u8], now: Time) -> Result<Credential, Status> {
    let presented = digest(token);
    let id = token_id(&presented).into();
    if state
        .trust
        .operator_tokens(now)
        .any(|(digest, _)| *digest == presented)
    {
        return Ok(Credential::Operator(id));
    }
    if state.token(&presented).is_none() {
        return Err(with_reason(
            Code::Unauthenticated,
            "UNAUTHENTICATED",
            "the token is missing, wrong or revoked",
            "sign in: fleet login",
        ));
    }
    let credential = Credential::Token(id);
    Principal::new(state, &credential, now).map_err(rejected)?;
    Ok(credential)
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
    let caller = call.extensions().get::<Client>();
    caller
        .and_then(|caller| caller.peer.clone())
        .ok_or_else(no_certificate)
}

fn no_certificate() -> Status {
    Status::unauthenticated("this call needs the certificate of a node")
}

#[cfg(test)]
mod tests;
