//! Wrappers for the bodies of requests and responses.

use std::sync::Arc;

use bytes::Bytes;
use fleet_model::cause;
use futures::{FutureExt as _, StreamExt as _, stream};
use http::Response;
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use prost_reflect::{DynamicMessage, MessageDescriptor, Value};
use tonic::{Status, body::Body};

use crate::{
    api::input::{self, FRAME_HEADER},
    auth::call::Call,
    context::forward,
};

/// Drops `body` and fails as soon as the call has lost its access.
pub(super) fn until_revoked(body: Body, call: Arc<Call>) -> Body {
    let revoked = async move { call.revoked().await }.boxed();
    let frames = stream::try_unfold((body, revoked), |(mut body, mut revoked)| async move {
        let frame = tokio::select! {
            biased;
            status = &mut revoked => Err(status),
            frame = body.frame() => frame.transpose(),
        };
        frame.map(|frame| frame.zip(Some((body, revoked))))
    });
    Body::new(StreamBody::new(frames))
}

/// An error of a body would reset the stream, and the client would not learn the reason.
pub(super) fn error_as_trailers(body: Body) -> Body {
    Body::new(StreamBody::new(
        BodyStream::new(body).map(|frame| frame.or_else(input::trailers)),
    ))
}

/// A broken connection to the leader becomes UNAVAILABLE, so that the client retries.
pub(super) fn relayed(body: Body) -> Body {
    error_as_trailers(Body::new(body.map_err(|_| forward::lost())))
}

/// Removes the output of processes, which the reasons of failures quote in many fields.
pub(super) fn without_output(
    response: Response<Body>,
    descriptor: MessageDescriptor,
) -> Response<Body> {
    if let Some(status) = Status::from_header_map(response.headers()) {
        let message = cause::without_output(status.message());
        return Status::with_details(status.code(), message, status.details().to_vec().into())
            .into_http();
    }
    let has_output = |text: &str| cause::without_output(text).len() < text.len();
    let strip = move |data: Bytes| match has_output(&String::from_utf8_lossy(&data)) {
        true => strip_messages(&data, &descriptor).into(),
        false => data,
    };
    response.map(|body| Body::new(body.map_frame(move |frame| frame.map_data(&strip))))
}

/// tonic puts only whole messages into a frame of a body.
fn strip_messages(mut data: &[u8], descriptor: &MessageDescriptor) -> Vec<u8> {
    let mut stripped = Vec::new();
    while let Some(([_, length @ ..], rest)) = data.split_first_chunk::<FRAME_HEADER>()
        && let Some((encoded, rest)) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)
        && let Ok(mut message) = DynamicMessage::decode(descriptor.clone(), encoded)
    {
        message.fields_mut().for_each(|(_, value)| strip(value));
        stripped.extend(input::frame(&message));
        data = rest;
    }
    stripped
}

fn strip(value: &mut Value) {
    match value {
        Value::String(text) => text.truncate(cause::without_output(text).len()),
        Value::Message(message) => message.fields_mut().for_each(|(_, value)| strip(value)),
        Value::List(items) => items.iter_mut().for_each(strip),
        Value::Map(map) => map.values_mut().for_each(strip),
        _ => {}
    }
}
