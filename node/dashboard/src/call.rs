//! Calls a method through its descriptor.

use std::convert::Infallible;

use bytes::Bytes;
use flate2::Compression;
use fleet_proto::{
    USER_METADATA,
    v1::{WhoAmIRequest, users_client::UsersClient},
    web,
};
use futures::stream::{self, BoxStream, StreamExt as _};
use http::{HeaderMap, HeaderValue, Request, Response, header};
use prost::Message as _;
use prost_reflect::{DynamicMessage, MessageDescriptor, MethodDescriptor, Value};
use tonic::{
    Status, Streaming,
    body::Body,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
    metadata::MetadataMap,
};
use tower::util::BoxCloneSyncService;

use crate::{json, response, session};

/// A larger body is parsed only for a caller with a valid token.
const MAX_ANONYMOUS_BYTES: usize = 16 << 10;
const MAX_MESSAGES: usize = 10_000;
const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// A connection to the public API.
pub type Transport = BoxCloneSyncService<Request<Body>, Response<Body>, Infallible>;

pub(crate) struct Call {
    api: Transport,
    pub(crate) method: MethodDescriptor,
    metadata: MetadataMap,
    /// For a request that has these fields and does not set them.
    defaults: [(&'static str, Value); 2],
}

impl Call {
    pub(crate) fn new(
        api: Transport,
        method: MethodDescriptor,
        request: &HeaderMap,
        query: &str,
    ) -> Result<Self, Status> {
        // Ignoring `?environment=staging` would change the default environment instead.
        if !matches!(query, "" | "stale") {
            return Err(Status::invalid_argument(
                "the only query is ?stale; put the fields into the body, as JSON",
            ));
        }
        let mut metadata = HeaderMap::from_iter(
            session::authorization(request).map(|it| (header::AUTHORIZATION, it)),
        );
        let label = request.get(USER_METADATA).cloned();
        metadata.insert(
            USER_METADATA,
            label.unwrap_or(HeaderValue::from_static("operator@web")),
        );
        let defaults = [
            (
                "request_id",
                Value::String(response::text_of(request, web::REQUEST_ID).to_owned()),
            ),
            ("stale", Value::Bool(query == "stale")),
        ];
        Ok(Self {
            api,
            method,
            metadata: MetadataMap::from_headers(metadata),
            defaults,
        })
    }

    pub(crate) async fn respond(
        self,
        request: &HeaderMap,
        body: Bytes,
    ) -> Result<Response<Body>, Status> {
        if self.method.is_server_streaming() {
            let lines = self
                .send(body)
                .await?
                .map(|item| Ok(json::line(item).into()));
            return Ok(response::streamed(
                header::CONTENT_TYPE,
                HeaderValue::from_static("application/x-ndjson"),
                lines,
            ));
        }
        let text = json::message(&self.unary(body).await?)? + "\n";
        Ok(response::complete(
            request,
            "application/json",
            text.into(),
            |it| response::gzip(it, Compression::fast()),
        ))
    }

    pub(crate) async fn unary(self, body: Bytes) -> Result<DynamicMessage, Status> {
        let message = self.send(body).await?.message().await?;
        message.ok_or_else(|| Status::internal("the response has no message"))
    }

    pub(crate) async fn authenticate(&self) -> Result<(), Status> {
        let request = tonic::Request::from_parts(
            self.metadata.clone(),
            Default::default(),
            WhoAmIRequest { stale: true },
        );
        UsersClient::new(self.api.clone())
            .who_am_i(request)
            .await
            .map(drop)
    }

    async fn send(self, body: Bytes) -> Result<Streaming<DynamicMessage>, Status> {
        if body.len() > MAX_ANONYMOUS_BYTES {
            self.authenticate().await?;
        }
        let limit = if self.method.is_client_streaming() {
            MAX_MESSAGES
        } else {
            1
        };
        let mut messages = json::parse(&self.method.input(), &body, limit)?;
        for (name, value) in &self.defaults {
            if let Some(first) = messages
                .first_mut()
                .filter(|it| !it.has_field_by_name(name))
            {
                let _ = first.try_set_field_by_name(name, value.clone());
            }
        }
        self.start(stream::iter(messages).boxed()).await
    }

    pub(crate) async fn start(
        self,
        messages: BoxStream<'static, DynamicMessage>,
    ) -> Result<Streaming<DynamicMessage>, Status> {
        let path = format!(
            "/{}/{}",
            self.method.parent_service().full_name(),
            self.method.name()
        );
        let path = path
            .try_into()
            .map_err(|_| Status::internal("the method has an invalid name"))?;
        let mut client =
            tonic::client::Grpc::new(self.api).max_decoding_message_size(MAX_RESPONSE_BYTES);
        let Ok(()) = client.ready().await;
        let request = tonic::Request::from_parts(self.metadata, Default::default(), messages);
        Ok(client
            .streaming(request, path, Dynamic(self.method.output()))
            .await?
            .into_inner())
    }
}

/// Encodes any message, and decodes those of one type.
#[derive(Clone)]
struct Dynamic(MessageDescriptor);

impl Codec for Dynamic {
    type Encode = DynamicMessage;
    type Decode = DynamicMessage;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        self.clone()
    }

    fn decoder(&mut self) -> Self {
        self.clone()
    }
}

impl Encoder for Dynamic {
    type Item = DynamicMessage;
    type Error = Status;

    fn encode(
        &mut self,
        message: DynamicMessage,
        buffer: &mut EncodeBuf<'_>,
    ) -> Result<(), Status> {
        message
            .encode(buffer)
            .map_err(|error| Status::internal(error.to_string()))
    }
}

impl Decoder for Dynamic {
    type Item = DynamicMessage;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<DynamicMessage>, Status> {
        DynamicMessage::decode(self.0.clone(), buffer)
            .map(Some)
            .map_err(|error| Status::internal(error.to_string()))
    }
}
