//! Passes the requests for the dashboard and the JSON API to a control node, over HTTP/2 on its API
//! port. If that fails, the next one gets the request; its request id makes that safe.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use fleet_local::config::Endpoint;
use fleet_proto::web;
use fleet_trust::{AddressLimiter, ExpectedPeer};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::header::{CONNECTION, CONTENT_LENGTH, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, UPGRADE};
use http::{HeaderValue, Method, Request, Response, StatusCode, Version};
use http_body::{Body as _, Frame};
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::io::DuplexStream;
use tokio::time::timeout;
use tokio_util::io::{ReaderStream, StreamReader};
use tonic::body::Body;
use tonic::transport::{self, Channel};
use tower::ServiceExt as _;

use super::response_body::{ResponseBody, text_response};
use super::upstream::error::UpstreamError;
use crate::body::RequestBody;
use crate::body::whole::WholeBodies;
use crate::config::Node;
use crate::lock;
use crate::protocol::forwarded_headers::Client;
use crate::protocol::target::RequestTarget;

const HEADERS: [&str; 8] = [
    "accept-encoding",
    "authorization",
    "cookie",
    "fleet-user",
    "if-none-match",
    "origin",
    "sec-fetch-site",
    "sec-websocket-key",
];
/// An open tab has up to three streams, and an office may have one address.
const MAX_REQUESTS_PER_ADDRESS: usize = 512;
/// Some methods wait 30 s for a bucket or a mail server.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
const PING_TIMEOUT: Duration = Duration::from_secs(2);
const STREAM_WINDOW: u32 = 128 << 10;
/// Room for all streams of a connection, so that clients that do not read cannot block the others.
const CONNECTION_WINDOW: u32 = 2048 * STREAM_WINDOW;

#[derive(Debug)]
pub(crate) struct DashboardRelay {
    node: Option<Node>,
    bodies: WholeBodies,
    requests: Arc<AddressLimiter>,
    /// The control node that has served the last request.
    current: Mutex<Option<(Endpoint, Channel)>>,
}

/// A response, and where the bytes of the client go if it has asked for a WebSocket.
type Answer = (Response<Body>, DuplexStream);

impl DashboardRelay {
    pub(crate) fn new(node: Option<Node>) -> Self {
        Self {
            node,
            bodies: WholeBodies::new(),
            requests: AddressLimiter::new(MAX_REQUESTS_PER_ADDRESS),
            current: Mutex::default(),
        }
    }

    /// Streams end when `closing` completes, so that their clients move to another ingress.
    pub(crate) async fn handle(
        &self,
        client: &Client,
        request: &mut Request<RequestBody>,
        target: &RequestTarget,
        upgrade: Option<OnUpgrade>,
        closing: impl Future<Output = ()> + Send + 'static,
    ) -> Response<ResponseBody> {
        let relay = async {
            let permit = self
                .requests
                .take(client.address.ip())
                .ok_or(StatusCode::TOO_MANY_REQUESTS)?;
            let body = std::mem::take(request.body_mut());
            let (body, _reserved) = self.bodies.read(body, client.address.ip()).await?;
            let mut head = head(client, request, target).map_err(|_| StatusCode::BAD_REQUEST)?;
            if upgrade.is_none() || request.method() != Method::GET {
                head.headers_mut().remove(SEC_WEBSOCKET_KEY);
            }
            let answer = timeout(RESPONSE_TIMEOUT, self.exchange(&head, body.into())).await;
            let answer = answer.map_err(|_| StatusCode::GATEWAY_TIMEOUT)??;
            let closing = async move {
                closing.await;
                drop(permit);
            };
            respond(answer, upgrade, closing).await
        };
        relay.await.unwrap_or_else(refusal)
    }

    async fn exchange(&self, head: &Request<()>, body: Bytes) -> Result<Answer, StatusCode> {
        let node = self.node.as_ref().ok_or(StatusCode::SERVICE_UNAVAILABLE)?;
        let current = lock(&self.current).clone();
        let tried = current.as_ref().map(|(address, _)| address.clone());
        let others = std::iter::once_with(|| node.control_addresses()).flatten();
        let others = others
            .filter(|it| Some(it) != tried.as_ref())
            .filter_map(|it| connect(node, it));
        let candidates: Box<dyn Iterator<Item = _> + Send> =
            Box::new(current.into_iter().chain(others));
        let (mut refused, mut may_have_run) = (None, false);
        for (address, channel) in candidates {
            let (input, from_client) = tokio::io::duplex(STREAM_WINDOW as usize);
            let body = match head.headers().contains_key(SEC_WEBSOCKET_KEY) {
                true => Body::new(StreamBody::new(
                    ReaderStream::new(from_client).map_ok(Frame::data),
                )),
                false => Body::new(Full::new(body.clone())),
            };
            match channel.clone().oneshot(head.clone().map(|()| body)).await {
                // It does not accept this node.
                Ok(response) if response.headers().contains_key("grpc-status") => {}
                Ok(response) if response.status() == StatusCode::SERVICE_UNAVAILABLE => {
                    refused = Some((response, input))
                }
                Ok(response) => {
                    *lock(&self.current) = Some((address, channel));
                    return Ok((response, input));
                }
                Err(error) => {
                    tracing::debug!(?error, %address, "cannot pass on a request for the dashboard");
                    may_have_run |=
                        !anyhow::Chain::new(&error).any(|it| it.is::<tonic::ConnectError>());
                }
            }
        }
        lock(&self.current).take();
        // 503 promises that the request had no effect.
        match may_have_run {
            true => Err(StatusCode::GATEWAY_TIMEOUT),
            false => refused.ok_or(StatusCode::SERVICE_UNAVAILABLE),
        }
    }
}

fn connect(node: &Node, address: Endpoint) -> Option<(Endpoint, Channel)> {
    let endpoint = transport::Endpoint::from_shared(address.uri())
        .ok()?
        .connect_timeout(PING_TIMEOUT)
        .http2_keep_alive_interval(PING_TIMEOUT)
        .keep_alive_timeout(PING_TIMEOUT)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW);
    Some((
        address,
        node.trust.connect_lazy(&endpoint, ExpectedPeer::Control),
    ))
}

/// The path is constant, because the certificate of this node authorizes the request.
fn head(
    client: &Client,
    request: &Request<RequestBody>,
    target: &RequestTarget,
) -> http::Result<Request<()>> {
    let mut head = Request::builder()
        .method(request.method())
        .uri(web::PATH)
        .header(web::TARGET, target.path.to_string())
        .header(
            web::ORIGIN,
            [client.proto.as_bytes(), b"://", target.authority.as_bytes()].concat(),
        )
        .header(web::CLIENT, client.address.ip().to_canonical().to_string())
        .header(web::REQUEST_ID, format!("{:032x}", rand::random::<u128>()));
    for (name, value) in request
        .headers()
        .iter()
        .filter(|(name, _)| HEADERS.contains(&name.as_str()))
    {
        head = head.header(name, value);
    }
    head.body(())
}

async fn respond(
    (response, input): Answer,
    upgrade: Option<OnUpgrade>,
    closing: impl Future<Output = ()> + Send + 'static,
) -> Result<Response<ResponseBody>, StatusCode> {
    let (mut head, body) = response.into_parts();
    head.version = Version::default();
    head.extensions.clear();
    let body = match upgrade.filter(|_| head.headers.contains_key(SEC_WEBSOCKET_ACCEPT)) {
        Some(upgrade) => {
            head.status = StatusCode::SWITCHING_PROTOCOLS;
            head.headers
                .insert(CONNECTION, HeaderValue::from_static("upgrade"));
            head.headers
                .insert(UPGRADE, HeaderValue::from_static("websocket"));
            tokio::spawn(tunnel(upgrade, body, input, closing));
            ResponseBody::Page(None)
        }
        None if head.headers.contains_key(CONTENT_LENGTH) || body.is_end_stream() => {
            let bytes = body
                .collect()
                .await
                .map_err(|_| StatusCode::GATEWAY_TIMEOUT)?
                .to_bytes();
            ResponseBody::Page(Some(bytes).filter(|bytes| !bytes.is_empty()))
        }
        None => {
            let frames =
                stream::try_unfold((body, Box::pin(closing)), |(mut body, mut closing)| async {
                    let frame = tokio::select! {
                        () = &mut closing => None,
                        frame = body.frame() => frame.transpose().ok(),
                    };
                    Ok(frame
                        .ok_or(UpstreamError::Ended)?
                        .zip(Some((body, closing))))
                });
            ResponseBody::Relayed(StreamBody::new(frames.fuse()).boxed_unsync())
        }
    };
    Ok(Response::from_parts(head, body))
}

async fn tunnel(
    upgrade: OnUpgrade,
    output: Body,
    mut input: DuplexStream,
    closing: impl Future<Output = ()>,
) {
    let Ok(client) = upgrade.await else { return };
    let (mut reader, mut writer) = tokio::io::split(TokioIo::new(client));
    let mut output = StreamReader::new(output.into_data_stream().map_err(io::Error::other));
    let upload = async move {
        let _ = tokio::io::copy(&mut reader, &mut input).await;
        // The control node ends its output when it has read the rest.
        drop(input);
        closing.await;
    };
    tokio::select! {
        () = upload => {}
        _ = tokio::io::copy(&mut output, &mut writer) => {}
    }
}

fn refusal(status: StatusCode) -> Response<ResponseBody> {
    let (code, message) = match status {
        StatusCode::SERVICE_UNAVAILABLE => ("UNAVAILABLE", "no control node can serve the request"),
        StatusCode::GATEWAY_TIMEOUT => (
            "DEADLINE_EXCEEDED",
            "no response from the control node; a change may still take effect",
        ),
        StatusCode::TOO_MANY_REQUESTS => (
            "RESOURCE_EXHAUSTED",
            "too many requests at once from this address",
        ),
        StatusCode::PAYLOAD_TOO_LARGE => ("OUT_OF_RANGE", "a body has at most 8 MiB"),
        _ => ("INVALID_ARGUMENT", "the request is incomplete"),
    };
    let error = serde_json::json!({"error": {"code": code, "reason": code, "message": message}});
    text_response(status, "application/json", format!("{error}\n"))
}
