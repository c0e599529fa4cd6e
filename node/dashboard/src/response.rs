//! Builds HTTP responses.

use std::io::Write as _;

use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use futures::{Stream, TryStreamExt as _};
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, header};
use http_body::Frame;
use http_body_util::{Full, StreamBody};
use tonic::{Status, body::Body};

use crate::json;

/// A smaller body fits into one packet anyway.
const MIN_COMPRESSED_BYTES: usize = 1024;
const HEADERS: [(&str, &str); 7] = [
    ("cache-control", "no-store"),
    (
        "content-security-policy",
        "default-src 'none'; frame-ancestors 'none'",
    ),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "same-origin"),
    ("vary", "accept-encoding"),
    ("x-content-type-options", "nosniff"),
];

/// Returns an empty string for a missing header.
pub(crate) fn text_of<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers
        .get(name)
        .and_then(|it| it.to_str().ok())
        .unwrap_or_default()
}

pub(crate) fn empty(status: StatusCode, name: HeaderName, value: HeaderValue) -> Response<Body> {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = status;
    for (name, value) in HEADERS {
        response
            .headers_mut()
            .insert(name, HeaderValue::from_static(value));
    }
    response.headers_mut().insert(name, value);
    response
}

pub(crate) fn complete(
    request: &HeaderMap,
    content_type: &'static str,
    mut content: Bytes,
    compress: impl FnOnce(&[u8]) -> Option<Bytes>,
) -> Response<Body> {
    let mut response = empty(
        StatusCode::OK,
        header::CONTENT_TYPE,
        HeaderValue::from_static(content_type),
    );
    if content.len() >= MIN_COMPRESSED_BYTES
        && text_of(request, "accept-encoding")
            .split(',')
            .any(|it| it.trim() == "gzip")
        && let Some(compressed) = compress(&content)
    {
        content = compressed;
        response
            .headers_mut()
            .insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    response
        .headers_mut()
        .insert(header::CONTENT_LENGTH, content.len().into());
    response.map(|_| Body::new(Full::new(content)))
}

pub(crate) fn streamed(
    name: HeaderName,
    value: HeaderValue,
    chunks: impl Stream<Item = std::io::Result<Bytes>> + Send + 'static,
) -> Response<Body> {
    empty(StatusCode::OK, name, value)
        .map(|_| Body::new(StreamBody::new(chunks.map_ok(Frame::data))))
}

pub(crate) fn gzip(content: &[u8], level: Compression) -> Option<Bytes> {
    let mut encoder = GzEncoder::new(Vec::new(), level);
    encoder.write_all(content).ok()?;
    encoder.finish().ok().map(Bytes::from)
}

/// Returns the response for a call that has failed.
#[must_use]
pub fn refusal(status: &Status) -> Response<Body> {
    let mut response = complete(
        &HeaderMap::new(),
        "application/json",
        json::error(status).into(),
        |_| None,
    );
    *response.status_mut() = json::code(status).1;
    response
}
