//! The way of every public call: it is forwarded or checked, and only then reaches a handler.

mod bodies;

use std::{
    collections::HashMap,
    convert::Infallible,
    sync::{Arc, LazyLock},
    task::{Context as Task, Poll},
    time::Duration,
};

use futures::future::{BoxFuture, FutureExt as _};
use http::{HeaderMap, Request, Response, header, request::Parts};
use prost_reflect::{DescriptorPool, MethodDescriptor};
use tonic::{Code, Status, body::Body};
use tower::{Service, ServiceExt as _};

use super::{
    handle::Api,
    input::Input,
    methods::{METHODS, Method},
    rule::{Node, Target},
};
use crate::{
    auth::caller::Caller,
    context::{Context, forward},
    limits::{MAX_ANONYMOUS_MESSAGE_BYTES, MAX_REQUEST_BYTES},
};

/// How long a call that can do without the leader waits for it.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

static BY_PATH: LazyLock<HashMap<String, (&Method, MethodDescriptor)>> = LazyLock::new(|| {
    let pool = DescriptorPool::decode(fleet_proto::V1_TYPES).unwrap_or_default();
    let row = |method: &'static Method| {
        let (service, name) = method.name.split_once('.')?;
        let service = pool.get_service_by_name(&format!("fleet.v1.{service}"))?;
        let descriptor = service.methods().find(|it| it.name() == name)?;
        Some((
            format!("/{}/{name}", service.full_name()),
            (method, descriptor),
        ))
    };
    METHODS.iter().filter_map(row).collect()
});

pub(crate) fn describe_method(path: &str) -> Option<MethodDescriptor> {
    BY_PATH.get(path).map(|(_, descriptor)| descriptor.clone())
}

/// Serves all of `fleet.v1`. Git pushes use it as the transport of a client, within the process.
#[derive(Clone)]
pub(crate) struct Gate {
    pub(crate) context: Arc<Context>,
    /// `None`: the caller is in the extensions of each request.
    pub(crate) caller: Option<Caller>,
}

impl<B> Service<Request<B>> for Gate
where
    B: http_body::Body<Data = bytes::Bytes, Error: Into<tower::BoxError>> + Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Task<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let response = self.clone().serve(request.map(Body::new));
        response
            .map(|result| Ok(result.unwrap_or_else(Status::into_http)))
            .boxed()
    }
}

impl Gate {
    async fn serve(self, request: Request<Body>) -> Result<Response<Body>, Status> {
        let (mut parts, body) = request.into_parts();
        let found = BY_PATH
            .get(parts.uri.path())
            .zip(self.caller.or_else(|| parts.extensions.remove()));
        let ((method, descriptor), caller) = found.ok_or_else(|| Status::unimplemented(""))?;
        let limit = match method.rule.target {
            Target::Public => MAX_ANONYMOUS_MESSAGE_BYTES,
            _ => MAX_REQUEST_BYTES,
        };
        let (mut input, stream) = match descriptor.is_client_streaming() {
            true => (Input::default(), Some(body)),
            false => (Input::read(body, descriptor.input(), limit).await?, None),
        };
        let forward = || Box::pin(to_leader(&self.context, &caller, &parts, &input));
        let forwarded = match (method.rule.node, input.flag("stale") == Some(true)) {
            (Node::Leader, false) => forward().await?,
            (Node::LeaderIfAny, false) | (Node::LeaderEvenIfStale, _) => {
                let response = tokio::time::timeout(LEADER_TIMEOUT, forward()).await;
                response.ok().and_then(|it| it.ok()?).filter(is_answer)
            }
            _ => None,
        };
        if let Some(response) = forwarded {
            return Ok(response);
        }

        let api = Api::admit(&self.context, caller, method.name, method.rule, &mut input).await?;
        let body = stream.map_or_else(
            || input.body(),
            |body| bodies::until_revoked(body, api.call()),
        );
        let Ok(mut response) = (method.serve)(api.clone(), Request::from_parts(parts, body)).await;
        api.forget_checked_state();
        if !api.shows_output() {
            response = bodies::without_output(response, descriptor.output());
        }
        if descriptor.is_server_streaming() && !response.headers().contains_key(Status::GRPC_STATUS)
        {
            response = response
                .map(|body| bodies::error_as_trailers(bodies::until_revoked(body, api.call())));
        }
        Ok(response)
    }
}

/// Returns `None` if this node is the leader. The leader checks the caller itself.
async fn to_leader(
    context: &Context,
    caller: &Caller,
    parts: &Parts,
    input: &Input,
) -> Result<Option<Response<Body>>, Status> {
    let Some(channel) = forward::leader(context).await? else {
        return Ok(None);
    };
    let mut headers = HeaderMap::new();
    headers.insert(header::CONTENT_TYPE, tonic::metadata::GRPC_CONTENT_TYPE);
    headers.insert(header::TE, header::HeaderValue::from_static("trailers"));
    caller.forward_in(&mut headers);
    let mut request = Request::new(input.body());
    *request.headers_mut() = headers;
    (*request.method_mut(), *request.uri_mut()) = (parts.method.clone(), parts.uri.clone());
    let response = channel
        .oneshot(request)
        .await
        .map_err(|_| forward::lost())?;
    Ok(Some(
        match response.headers().contains_key(Status::GRPC_STATUS) {
            true => response.map(|_| Body::empty()),
            false => response.map(bodies::relayed),
        },
    ))
}

fn is_answer(response: &Response<Body>) -> bool {
    let status = Status::from_header_map(response.headers());
    status.is_none_or(|it| !matches!(it.code(), Code::Unavailable | Code::Unimplemented))
}
