//! Filters the headers of requests and responses.
//!
//! Hop-by-hop headers are removed. Only the ingress sets the headers that identify the client (see
//! `forwarded_headers`): a client's values are removed, and listing these names in `Connection` has
//! no effect.

use http::header::{
    AUTHORIZATION, CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, COOKIE, Entry, HOST, TE,
    TRANSFER_ENCODING, UPGRADE,
};
use http::{HeaderMap, HeaderName, HeaderValue};

use super::forwarded_headers::X_REQUEST_ID;

const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");

/// Returns whether a header is hop-by-hop even if `Connection` does not list it.
fn is_hop_by_hop(name: &str) -> bool {
    matches!(
        name,
        "connection"
            | "keep-alive"
            | "proxy-connection"
            | "proxy-authenticate"
            | "proxy-authorization"
            | "transfer-encoding"
            | "upgrade"
    )
}

/// Returns whether a client could use a header to mislead an upstream:
/// - Alternatives to the headers that the ingress sets.
/// - All `X-Forwarded-*` headers. Frameworks build links from `X-Forwarded-Prefix`, for example.
/// - `Proxy`, which CGI turns into the variable `HTTP_PROXY`.
/// - Names with underscores, because CGI maps `X_Forwarded_For` and `X-Forwarded-For` to the same
///   variable. No standard header has one, and nginx drops them too.
pub(crate) fn is_forgeable(name: &str) -> bool {
    matches!(name, "forwarded" | "x-real-ip" | "proxy")
        || name.starts_with("x-forwarded-")
        || name.contains('_')
}

/// `Connection` cannot remove these, because they determine routing, identity or framing.
const PROTECTED: [HeaderName; 6] = [
    HOST,
    CONTENT_LENGTH,
    AUTHORIZATION,
    COOKIE,
    X_REQUEST_ID,
    TRACEPARENT,
];

/// A longer id from a client is replaced, because ids are written to logs.
const MAX_REQUEST_ID_BYTES: usize = 128;

/// Removes the request headers that an upstream must not get. Returns whether a valid request id
/// remains. `Host` stays in the map, but the upstream gets the value from [`ForwardedHeaders`]
/// instead.
///
/// [`ForwardedHeaders`]: super::forwarded_headers::ForwardedHeaders
pub(crate) fn filter_for_upstream(headers: &mut HeaderMap) -> bool {
    // `TE` is dropped too, but `TE: trailers` is restored below.
    let is_dropped = |name: &str| is_hop_by_hop(name) || is_forgeable(name) || name == "te";
    let [mut any_dropped, mut has_cookies, mut has_length, mut has_id] = [false; 4];
    for name in headers.keys() {
        match name.as_str() {
            "cookie" => has_cookies = true,
            "content-length" => has_length = true,
            "x-request-id" => has_id = true,
            name => any_dropped |= is_dropped(name),
        }
    }
    if any_dropped {
        let trailers = has_token(headers, TE, "trailers");
        strip(headers, is_dropped);
        if trailers {
            headers.insert(TE, HeaderValue::from_static("trailers"));
        }
    }
    if has_cookies {
        join_cookies(headers);
    }
    if has_length {
        normalise_length(headers);
    }
    has_id && keep_request_id_if_valid(headers)
}

/// Returns whether the client sent exactly one valid request id. Otherwise removes the header.
fn keep_request_id_if_valid(headers: &mut HeaderMap) -> bool {
    let valid = |id: &HeaderValue| {
        (1..=MAX_REQUEST_ID_BYTES).contains(&id.len())
            && id.as_bytes().iter().all(u8::is_ascii_graphic)
    };
    let valid_id = single(headers, &X_REQUEST_ID).is_some_and(valid);
    if !valid_id {
        headers.remove(&X_REQUEST_ID);
    }
    valid_id
}

/// Removes the response headers that the client must not get.
pub(crate) fn filter_for_client(headers: &mut HeaderMap) {
    let any_dropped = headers.keys().any(|name| is_hop_by_hop(name.as_str()));
    // With `Transfer-Encoding`, the length was ignored for framing and must not be passed on.
    if any_dropped && headers.contains_key(TRANSFER_ENCODING) {
        headers.remove(CONTENT_LENGTH);
    }
    normalise_length(headers);
    if any_dropped {
        strip(headers, is_hop_by_hop);
    }
}

/// Removes the headers that `is_dropped` matches and those that `Connection` lists.
fn strip(headers: &mut HeaderMap, is_dropped: impl Fn(&str) -> bool) {
    strip_connection_options(headers);
    remove_matching(headers, is_dropped);
}

fn remove_matching(headers: &mut HeaderMap, is_dropped: impl Fn(&str) -> bool) {
    let dropped = headers.keys().filter(|name| is_dropped(name.as_str()));
    let dropped: Vec<HeaderName> = dropped.cloned().collect();
    for name in dropped {
        headers.remove(name);
    }
}

/// Returns the protocol of a well-formed upgrade request.
///
/// Upgrades to HTTP are ignored, because the tunnel would carry requests that were never routed.
pub(crate) fn requested_upgrade(headers: &HeaderMap) -> Option<HeaderValue> {
    if !has_token(headers, CONNECTION, "upgrade") {
        return None;
    }
    let only = single(headers, &UPGRADE)?;
    let http = |token: &str| {
        let name = token.split('/').next().unwrap_or(token);
        ["h2c", "h2", "http"]
            .iter()
            .any(|http| name.eq_ignore_ascii_case(http))
    };
    let is_allowed = only.to_str().is_ok() && !tokens(only).any(http);
    is_allowed.then(|| only.clone())
}

/// Returns whether a header lists `wanted`, in any case. Lines that are not text do not count.
pub(crate) fn has_token(headers: &HeaderMap, name: HeaderName, wanted: &str) -> bool {
    let mut all = headers.get_all(name).iter().flat_map(tokens);
    all.any(|token| token.eq_ignore_ascii_case(wanted))
}

fn strip_connection_options(headers: &mut HeaderMap) {
    let Entry::Occupied(entry) = headers.entry(CONNECTION) else {
        return;
    };
    // The common case. `Keep-Alive` is removed as hop-by-hop anyway.
    let is_keep_alive = |value: &HeaderValue| value.as_bytes().eq_ignore_ascii_case(b"keep-alive");
    if entry.iter().all(is_keep_alive) {
        return drop(entry.remove());
    }
    let (_, values) = entry.remove_entry_mult();
    let values: Vec<HeaderValue> = values.collect();
    for name in values.iter().flat_map(tokens) {
        let Ok(name) = HeaderName::try_from(name) else {
            continue;
        };
        if !PROTECTED.contains(&name) {
            headers.remove(name);
        }
    }
}

/// Rewrites `Content-Length` as a single plain number. HTTP/2 clients and upstreams may repeat it
/// or add leading zeros, which some parsers read as octal. An invalid value is removed: the h2
/// crate accepts an empty one, and upstreams may send anything in a response without a body.
fn normalise_length(headers: &mut HeaderMap) {
    let mut values = headers.get_all(CONTENT_LENGTH).iter();
    let Some(first) = values.next() else {
        return;
    };
    let single = values.next().is_none();
    if single && parse_length(first).is_some() && !matches!(first.as_bytes(), [b'0', _, ..]) {
        return;
    }
    match parse_length_list(first) {
        Some(length) => drop(headers.insert(CONTENT_LENGTH, length.into())),
        None => drop(headers.remove(CONTENT_LENGTH)),
    }
}

/// Returns whether a request may have this trailer. A trailer must not override a header, because a
/// recipient that merges both uses the last value (RFC 9110, 6.5.1).
pub(crate) fn is_allowed_trailer(name: &str) -> bool {
    let head_only = matches!(
        name,
        "host"
            | "authorization"
            | "cookie"
            | "connection"
            | "upgrade"
            | "expect"
            | "te"
            | "trailer"
            | "x-request-id"
    );
    let kinds = ["content-", "transfer-", "proxy"];
    let head_only = head_only || kinds.iter().any(|kind| name.starts_with(kind));
    // `Content-Digest` is designed to be a trailer (RFC 9530).
    name == "content-digest" || !(head_only || is_forgeable(name))
}

/// Removes the trailers that are not allowed in a request.
pub(crate) fn filter_request_trailers(trailers: &mut HeaderMap) {
    remove_matching(trailers, |name| !is_allowed_trailer(name));
}

pub(crate) fn is_grpc(headers: &HeaderMap) -> bool {
    content_type(headers).starts_with(b"application/grpc")
}

/// Returns whether the app might have to respond before the request body ends: gRPC, gRPC-Web and
/// Connect streams.
pub(crate) fn is_streaming_call(headers: &HeaderMap) -> bool {
    is_grpc(headers) || content_type(headers).starts_with(b"application/connect+")
}

/// Returns whether a response is a stream of server-sent events, which has no natural end.
pub(crate) fn is_event_stream(headers: &HeaderMap) -> bool {
    content_type(headers).starts_with(b"text/event-stream")
}

fn content_type(headers: &HeaderMap) -> &[u8] {
    headers
        .get(CONTENT_TYPE)
        .map(HeaderValue::as_bytes)
        .unwrap_or_default()
}

/// Parses a decimal number without a sign or whitespace.
pub(crate) fn parse_length(value: &HeaderValue) -> Option<u64> {
    decimal(value.as_bytes())
}

/// Parses a number, or a list of equal numbers such as `5, 5` (RFC 9110, 8.6).
pub(crate) fn parse_length_list(value: &HeaderValue) -> Option<u64> {
    let elements = value.as_bytes().split(|byte| *byte == b',');
    let mut numbers = elements.map(|element| decimal(element.trim_ascii()));
    let first = numbers.next()??;
    numbers.all(|other| other == Some(first)).then_some(first)
}

pub(super) fn decimal(bytes: &[u8]) -> Option<u64> {
    let push_digit = |number: u64, byte: &u8| {
        let digit = byte.is_ascii_digit().then(|| u64::from(byte - b'0'))?;
        number.checked_mul(10)?.checked_add(digit)
    };
    let digits = Some(bytes).filter(|digits| !digits.is_empty())?;
    digits.iter().try_fold(0, push_digit)
}

/// HTTP/2 may send one `cookie` field per cookie, but HTTP/1.1 allows only one field (RFC 9113,
/// 8.2.3).
fn join_cookies(headers: &mut HeaderMap) {
    if headers.get_all(COOKIE).iter().nth(1).is_none() {
        return;
    }
    let cookies: Vec<&[u8]> = headers
        .get_all(COOKIE)
        .iter()
        .map(HeaderValue::as_bytes)
        .collect();
    if let Ok(joined) = HeaderValue::from_bytes(&cookies.join(&b"; "[..])) {
        headers.insert(COOKIE, joined);
    }
}

pub(crate) fn tokens(value: &HeaderValue) -> impl Iterator<Item = &str> {
    let text = value.to_str().unwrap_or_default();
    text.split(',')
        .map(str::trim)
        .filter(|token| !token.is_empty())
}

/// Returns the trimmed elements of a header that is a comma-separated list. They need not be text.
pub(crate) fn elements(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &[u8]> {
    let lines = headers.get_all(name).into_iter();
    lines
        .flat_map(|line| line.as_bytes().split(|byte| *byte == b','))
        .map(<[u8]>::trim_ascii)
}

/// Returns the value of a header that occurs exactly once.
pub(crate) fn single<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a HeaderValue> {
    let mut all = headers.get_all(name).iter();
    let first = all.next()?;
    all.next().is_none().then_some(first)
}

/// Leaves the cookies for which `keep` is true, in one header.
pub(crate) fn retain_cookies(headers: &mut HeaderMap, keep: impl Fn(&[u8]) -> bool) {
    let kept = Vec::from_iter(cookies(headers).filter(|cookie| keep(cookie))).join(&b"; "[..]);
    headers.remove(COOKIE);
    if !kept.is_empty()
        && let Ok(kept) = HeaderValue::try_from(kept)
    {
        headers.insert(COOKIE, kept);
    }
}

/// Returns each `NAME=VALUE` of a request's cookies. They need not be text.
pub(crate) fn cookies(headers: &HeaderMap) -> impl Iterator<Item = &[u8]> {
    headers
        .get_all(COOKIE)
        .iter()
        .flat_map(|it| it.as_bytes().split(|byte| *byte == b';'))
        .map(<[u8]>::trim_ascii)
}

#[cfg(test)]
mod tests;
