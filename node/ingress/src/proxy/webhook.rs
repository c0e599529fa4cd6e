//! Passes the webhooks of Git servers to a control node, which checks their signatures.

use std::time::Duration;

use fleet_proto::WEBHOOK_PATH;
use fleet_proto::internal::webhooks_client::WebhooksClient;
use fleet_proto::internal::{WebhookRequest, WebhookResponse};
use fleet_trust::ExpectedPeer;
use http::{Method, Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;
use tonic::transport::Endpoint;

use super::response_body::{ResponseBody, text_response};
use crate::body::{BodyError, RequestBody};
use crate::config::Node;

const SIGNATURE_HEADERS: [&str; 3] = ["x-hub-signature-256", "x-gitea-signature", "x-gitlab-token"];

const MAX_BODY: u64 = 8 << 20;
/// The memory limit for all webhook bodies together. Bytes are counted rather than requests, so
/// that idle clients cannot block others.
const MAX_BUFFERED: usize = 64 << 20;
/// The maximum number of concurrent deliveries. It bounds the load that unauthenticated clients put
/// on the control nodes.
const MAX_CALLS: usize = 4;

/// The time limit for reading the body, and then again for the delivery.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout for one control node, before the next is tried.
const CALL_TIMEOUT: Duration = Duration::from_secs(4);
const RETRY_DELAY: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(crate) struct WebhookRelay {
    /// Provides the addresses of control nodes and the TLS credentials. Without it, webhooks get
    /// status 503.
    node: Option<Node>,
    /// One permit for each byte of `MAX_BUFFERED`.
    buffered: Semaphore,
    calls: Semaphore,
}

pub(crate) fn is_webhook<B>(request: &Request<B>) -> bool {
    request.method() == Method::POST && request.uri().path().starts_with(WEBHOOK_PATH)
}

impl WebhookRelay {
    pub(crate) fn new(node: Option<Node>) -> Self {
        Self {
            node,
            buffered: Semaphore::new(MAX_BUFFERED),
            calls: Semaphore::new(MAX_CALLS),
        }
    }

    pub(crate) async fn handle(
        &self,
        request: &mut Request<RequestBody>,
    ) -> Response<ResponseBody> {
        let (status, text) = match self.relay(request).await {
            Ok(response) => response,
            Err(status) => (status, status.to_string()),
        };
        text_response(status, "text/plain; charset=utf-8", text + "\n")
    }

    async fn relay(
        &self,
        request: &mut Request<RequestBody>,
    ) -> Result<(StatusCode, String), StatusCode> {
        let body = timeout(TIMEOUT, self.read(std::mem::take(request.body_mut()))).await;
        let (body, _buffered) = body.map_err(|_| StatusCode::REQUEST_TIMEOUT)??;
        let header = |name: &str| {
            let value = request.headers().get(name)?.to_str().ok()?;
            Some((name.to_owned(), value.to_owned()))
        };
        let app = request.uri().path().trim_start_matches(WEBHOOK_PATH);
        let message = WebhookRequest {
            app: app.trim_end_matches('/').to_owned(),
            headers: SIGNATURE_HEADERS.into_iter().filter_map(header).collect(),
            body: body.into(),
        };
        let response = timeout(TIMEOUT, self.deliver(message)).await;
        let response = response
            .ok()
            .flatten()
            .ok_or(StatusCode::SERVICE_UNAVAILABLE)?;
        let status =
            StatusCode::from_u16(response.status as u16).unwrap_or(StatusCode::BAD_GATEWAY);
        Ok((status, response.text))
    }

    async fn read(
        &self,
        mut body: RequestBody,
    ) -> Result<(Vec<u8>, SemaphorePermit<'_>), StatusCode> {
        if !body.limit(MAX_BODY) {
            return Err(StatusCode::PAYLOAD_TOO_LARGE);
        }
        let reserve = |bytes: usize| {
            let permit = self.buffered.try_acquire_many(bytes as u32);
            permit.map_err(|_| StatusCode::SERVICE_UNAVAILABLE)
        };
        let (mut bytes, mut reserved) = (Vec::new(), reserve(0)?);
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|error| match error {
                BodyError::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
                _ => StatusCode::BAD_REQUEST,
            })?;
            if let Some(data) = frame.data_ref() {
                reserved.merge(reserve(data.len())?);
                bytes.extend_from_slice(data);
            }
        }
        Ok((bytes, reserved))
    }

    /// Retries until the caller times out, because Git servers do not resend a failed webhook.
    async fn deliver(&self, message: WebhookRequest) -> Option<WebhookResponse> {
        let node = self.node.as_ref()?;
        let _call = self.calls.acquire().await.ok()?;
        loop {
            for address in node.control_addresses() {
                let call = async {
                    let endpoint = Endpoint::from_shared(format!("https://{address}"))?;
                    let channel = node.trust.connect(&endpoint, ExpectedPeer::Control).await?;
                    anyhow::Ok(
                        WebhooksClient::new(channel)
                            .deliver(message.clone())
                            .await?,
                    )
                };
                match timeout(CALL_TIMEOUT, call).await {
                    Ok(Ok(response)) => return Some(response.into_inner()),
                    error => tracing::debug!(?error, %address, "cannot deliver a webhook"),
                }
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}
