//! Parses response heads and their framing, and writes the lines of a head.

use std::mem::MaybeUninit;
use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use http::header::{CONNECTION, CONTENT_LENGTH, TRANSFER_ENCODING};
use http::response::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, Version};
use httparse::{Header, Status};
use hyper::ext::ReasonPhrase;

use crate::limit::MAX_HEADERS;
use crate::protocol::consume;
use crate::protocol::headers::{elements, parse_length, parse_length_list};

/// The headers that determine where a response ends and whether the connection can be reused.
const FRAMING: [&str; 4] = [
    "transfer-encoding",
    "content-length",
    "connection",
    "keep-alive",
];

/// Why a response is not acceptable HTTP/1.1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum MalformedResponse {
    #[error("invalid response head: {0}")]
    Head(#[from] httparse::Error),
    #[error("the response head is too long")]
    TooLong,
    #[error("too many interim responses")]
    TooManyInterim,
    #[error("invalid Content-Length or Transfer-Encoding")]
    Length,
    #[error("invalid chunked encoding")]
    Chunk,
}

/// A response head and its framing.
#[derive(Debug)]
pub(crate) struct Head {
    pub(crate) parts: Parts,
    pub(crate) body: Length,
    /// The connection can be reused after this response.
    pub(crate) keep_alive: bool,
    /// How long the upstream keeps the connection while it is idle, if it announces that.
    pub(crate) idle_timeout: Option<Duration>,
}

/// The framing of a body (RFC 9112, 6.3).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Length {
    Bytes(u64),
    Chunked,
    UntilClose,
}

/// Removes the head of a response to `method` from `bytes`. Returns `None` if it is incomplete.
/// `searched` remembers between calls how far the search for its end has got.
pub(crate) fn parse_response(
    bytes: &mut BytesMut,
    searched: &mut usize,
    method: &Method,
) -> Result<Option<Head>, MalformedResponse> {
    let Some(end) = find_end(bytes, *searched) else {
        *searched = bytes.len();
        return Ok(None);
    };
    *searched = 0;
    let bytes = bytes.split_to(end).freeze();
    let mut buffer = [const { MaybeUninit::uninit() }; MAX_HEADERS];
    let mut head = httparse::Response::new(&mut []);
    let parsed = parser().parse_response_with_uninit_headers(&mut head, &bytes, &mut buffer)?;
    let (Status::Complete(_), Some(code), Some(version)) = (parsed, head.code, head.version) else {
        return Err(MalformedResponse::Head(httparse::Error::Status));
    };
    let status = StatusCode::from_u16(code).map_err(|_| httparse::Error::Status)?;
    let (mut parts, ()) = Response::new(()).into_parts();
    parts.status = status;
    parts.version = match version {
        0 => Version::HTTP_10,
        _ => Version::HTTP_11,
    };
    let [has_encoding, has_length, has_connection, has_keep_alive];
    (
        parts.headers,
        [has_encoding, has_length, has_connection, has_keep_alive],
    ) = build_header_map(&bytes, head.headers, &FRAMING)?;
    // A non-standard reason phrase is passed on.
    if let Some(reason) = head.reason
        && Some(reason) != status.canonical_reason()
        && let Ok(reason) = ReasonPhrase::try_from(reason.as_bytes())
    {
        parts.extensions.insert(reason);
    }
    let body = body_length(&parts, method, [has_encoding, has_length])?;
    let has_option = |option| has_connection && connection_has(&parts.headers, option);
    let keep_alive = match parts.version {
        Version::HTTP_11 => !has_option("close"),
        _ => has_option("keep-alive"),
    };
    // Do not reuse the connection in two cases. If a response has both `Transfer-Encoding` and
    // `Content-Length`, an intermediary may have framed it differently. If a response that must be
    // empty declares a body, the body may still follow (some simple servers treat HEAD like GET),
    // and the next request would read it as its response.
    let body_may_follow =
        body == Length::Bytes(0) && (has_encoding || has_length && declares_body(&parts.headers));
    let ambiguous = has_encoding && has_length || body_may_follow;
    let keep_alive = keep_alive && !ambiguous && body != Length::UntilClose;
    let idle_timeout = has_keep_alive
        .then(|| idle_timeout(&parts.headers))
        .flatten();
    Ok(Some(Head {
        parts,
        body,
        keep_alive,
        idle_timeout,
    }))
}

/// Parses `Keep-Alive: timeout=5, max=100`.
fn idle_timeout(headers: &HeaderMap) -> Option<Duration> {
    let mut parameters = headers.get("keep-alive")?.to_str().ok()?.split(',');
    let seconds = parameters.find_map(|parameter| {
        let (name, value) = parameter.trim().split_once('=')?;
        name.eq_ignore_ascii_case("timeout").then_some(value)
    });
    Some(Duration::from_secs(seconds?.parse::<u32>().ok()?.into()))
}

/// Accepts whitespace before a field's colon, which a proxy must remove (RFC 9112, 5.1).
fn parser() -> httparse::ParserConfig {
    let mut parser = httparse::ParserConfig::default();
    parser.allow_spaces_after_header_name_in_responses(true);
    parser
}

/// Removes the trailers and the empty line after them from `bytes`. Returns `None` if they are
/// incomplete.
pub(crate) fn trailers(bytes: &mut BytesMut) -> Result<Option<HeaderMap>, MalformedResponse> {
    if bytes.starts_with(b"\r\n") {
        bytes.advance(2);
        return Ok(Some(HeaderMap::new()));
    }
    let Some(end) = find_end(bytes, 0) else {
        return Ok(None);
    };
    // Prepend a status line, because httparse applies its configuration only to whole messages.
    let bytes = Bytes::from([b"HTTP/1.1 200\r\n", &bytes.split_to(end)[..]].concat());
    let mut buffer = [httparse::EMPTY_HEADER; MAX_HEADERS];
    let mut head = httparse::Response::new(&mut buffer);
    match parser().parse_response(&mut head, &bytes)? {
        Status::Complete(_) => {
            build_header_map(&bytes, head.headers, &[]).map(|(all, [])| Some(all))
        }
        Status::Partial => Err(MalformedResponse::Chunk),
    }
}

/// Removes up to `remaining` bytes from `bytes`, and subtracts them from `remaining`.
pub(crate) fn take_up_to(bytes: &mut BytesMut, remaining: &mut u64) -> Bytes {
    let step = consume(remaining, bytes);
    bytes.split_to(step).freeze()
}

/// Returns the position after the empty line that ends a head. Some upstreams end lines with a bare
/// LF.
fn find_end(bytes: &[u8], searched: usize) -> Option<usize> {
    let from = searched.saturating_sub(2);
    memchr::memchr_iter(b'\n', &bytes[from..]).find_map(|at| {
        let after = from + at + 1;
        match &bytes[after..] {
            [b'\n', ..] => Some(after + 1),
            [b'\r', b'\n', ..] => Some(after + 2),
            _ => None,
        }
    })
}

/// Builds a header map whose values borrow from `head`, and returns which of `names` are present.
/// That is cheaper than a later lookup for each, because most are absent.
#[inline(always)] // so that `names` is compared as constants
pub(crate) fn build_header_map<const N: usize>(
    head: &Bytes,
    parsed: &[Header<'_>],
    names: &[&str; N],
) -> Result<(HeaderMap, [bool; N]), MalformedResponse> {
    let mut headers = HeaderMap::with_capacity(parsed.len());
    let mut present = [false; N];
    for header in parsed {
        let name = HeaderName::from_bytes(header.name.as_bytes());
        let value = HeaderValue::from_maybe_shared(head.slice_ref(header.value));
        let (Ok(name), Ok(value)) = (name, value) else {
            return Err(MalformedResponse::Head(httparse::Error::HeaderValue));
        };
        for (is_present, candidate) in present.iter_mut().zip(names) {
            *is_present |= header.name.eq_ignore_ascii_case(candidate);
        }
        headers.append(name, value);
    }
    Ok((headers, present))
}

/// Determines the framing. The flags indicate whether `Transfer-Encoding` and `Content-Length` are
/// present.
fn body_length(
    parts: &Parts,
    method: &Method,
    [has_encoding, has_length]: [bool; 2],
) -> Result<Length, MalformedResponse> {
    let (status, headers) = (parts.status, &parts.headers);
    let no_body = [StatusCode::NO_CONTENT, StatusCode::NOT_MODIFIED].contains(&status);
    if status.is_informational() || no_body || method == Method::HEAD {
        return Ok(Length::Bytes(0));
    }
    if !(has_encoding || has_length) {
        return Ok(Length::UntilClose);
    }
    let codings = has_encoding.then(|| elements(headers, TRANSFER_ENCODING));
    let mut codings = codings
        .into_iter()
        .flatten()
        .filter(|coding| !coding.is_empty() && !coding.eq_ignore_ascii_case(b"identity"));
    if let Some(first) = codings.next() {
        // Only `chunked` is accepted. Other codings would have to be decoded here, because the
        // header is hop-by-hop. HTTP/1.0 has no transfer codings.
        let chunked = |coding: &[u8]| coding.eq_ignore_ascii_case(b"chunked");
        // A repeated `chunked` counts once. It comes from apps that copy the header from another
        // response.
        let only_chunked = chunked(first) && codings.all(chunked);
        return match only_chunked && parts.version == Version::HTTP_11 {
            true => Ok(Length::Chunked),
            false => Err(MalformedResponse::Length),
        };
    }
    let mut lengths = headers
        .get_all(CONTENT_LENGTH)
        .iter()
        .map(parse_length_list);
    let Some(first) = lengths.next() else {
        return Ok(Length::UntilClose);
    };
    match first.filter(|first| lengths.all(|other| other == Some(*first))) {
        Some(length) => Ok(Length::Bytes(length)),
        None => Err(MalformedResponse::Length),
    }
}

fn declares_body(headers: &HeaderMap) -> bool {
    let mut lengths = headers.get_all(CONTENT_LENGTH).iter();
    lengths.any(|length| parse_length(length) != Some(0))
}

/// Writes a header or trailer line.
pub(crate) fn write_field(into: &mut BytesMut, name: &HeaderName, value: &[u8]) {
    into.extend_from_slice(name.as_str().as_bytes());
    into.extend_from_slice(b": ");
    into.extend_from_slice(value);
    into.extend_from_slice(b"\r\n");
}

/// Returns whether `Connection` lists `option`.
pub(crate) fn connection_has(headers: &HeaderMap, option: &str) -> bool {
    elements(headers, CONNECTION).any(|token| token.eq_ignore_ascii_case(option.as_bytes()))
}

/// Writes a 1xx response.
pub(crate) fn write_interim(into: &mut BytesMut, head: &Parts) {
    write_status(into, head);
    for (name, value) in &head.headers {
        write_field(into, name, value.as_bytes());
    }
    into.extend_from_slice(b"\r\n");
}

pub(crate) fn write_status(into: &mut BytesMut, head: &Parts) {
    let custom = head.extensions.get::<ReasonPhrase>();
    let reason = match custom {
        Some(custom) => custom.as_bytes(),
        None => head
            .status
            .canonical_reason()
            .unwrap_or_default()
            .as_bytes(),
    };
    into.extend_from_slice(b"HTTP/1.1 ");
    into.extend_from_slice(head.status.as_str().as_bytes());
    into.extend_from_slice(b" ");
    into.extend_from_slice(reason);
    into.extend_from_slice(b"\r\n");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str, method: &Method) -> Result<Option<(Head, usize)>, MalformedResponse> {
        let (mut bytes, mut searched) = (BytesMut::from(text), 0);
        let head = parse_response(&mut bytes, &mut searched, method)?;
        Ok(head.map(|head| (head, bytes.len())))
    }

    #[test]
    fn framing_and_keep_alive_are_derived_from_the_head() {
        use Length::{Bytes, Chunked, UntilClose};
        let table = [
            ("HTTP/1.1 200 OK\r\nContent-Length: 5\r\n", Bytes(5), true),
            ("HTTP/1.1 200 OK\nContent-Length: 5\n", Bytes(5), true),
            (
                "HTTP/1.1 200\r\nContent-Length: 0\r\nConnection: x, Close\r\n",
                Bytes(0),
                false,
            ),
            ("HTTP/1.0 200 OK\r\nContent-Length: 5\r\n", Bytes(5), false),
            (
                "HTTP/1.0 200 OK\r\nContent-Length: 5\r\nConnection: keep-alive\r\n",
                Bytes(5),
                true,
            ),
            (
                "HTTP/1.1 200 OK\r\nContent-Length: 5\r\nContent-Length: 5\r\n",
                Bytes(5),
                true,
            ),
            (
                "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nContent-Length: 5\r\n",
                Chunked,
                false,
            ),
            (
                "HTTP/1.1 200 OK\r\nTransfer-Encoding: identity\r\nContent-Length: 5\r\n",
                Bytes(5),
                false,
            ),
            ("HTTP/1.1 200 OK\r\n", UntilClose, false),
            ("HTTP/1.1 204 No Content\r\n", Bytes(0), true),
            (
                "HTTP/1.1 304 Not Modified\r\nContent-Length: 5\r\n",
                Bytes(0),
                false,
            ),
            ("HTTP/1.1 304 Not Modified\r\n", Bytes(0), true),
            ("HTTP/1.1 103 Early Hints\r\n", Bytes(0), true),
        ];
        for (lines, body, keep_alive) in table {
            let end = if lines.contains('\r') { "\r\n" } else { "\n" };
            let (head, rest) = read(&format!("{lines}{end}rest"), &Method::GET)
                .unwrap()
                .unwrap();
            assert_eq!(
                (head.body, head.keep_alive, rest),
                (body, keep_alive, 4),
                "{lines:?}"
            );
        }
        for (length, keep_alive) in [("5", false), ("0", true)] {
            let text = format!("HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n");
            let (head, _) = read(&text, &Method::HEAD).unwrap().unwrap();
            assert_eq!((head.body, head.keep_alive), (Bytes(0), keep_alive));
            assert_eq!(
                head.parts.headers[CONTENT_LENGTH], length,
                "the header is kept"
            );
        }
    }

    #[test]
    fn invalid_or_ambiguous_heads_are_rejected() {
        for lines in [
            "Content-Length: 5\r\nContent-Length: 6",
            "Content-Length: +5",
            "Content-Length: 5, 6",
            "Content-Length: 5,",
            "Content-Length:",
            "Transfer-Encoding: gzip, chunked",
            "Transfer-Encoding: gzip",
            "X Y: z",
            "X: a\r\n folded",
            "X: a\0b",
        ] {
            let text = format!("HTTP/1.1 200 OK\r\n{lines}\r\n\r\n");
            assert!(read(&text, &Method::GET).is_err(), "{lines:?}");
        }
        for text in [
            "HTTP/1.0 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n",
            "HTTP/2 200 OK\r\n\r\n",
            "hello\r\n\r\n",
        ] {
            assert!(read(text, &Method::GET).is_err(), "{text:?}");
        }
    }

    #[test]
    fn the_idle_timeout_is_read() {
        for (value, seconds) in [
            ("timeout=2", Some(2)),
            ("max=9, Timeout=5", Some(5)),
            ("timeout=-1", None),
        ] {
            let text = format!("HTTP/1.1 204\r\nKeep-Alive: {value}\r\n\r\n");
            let (head, _) = read(&text, &Method::GET).unwrap().unwrap();
            assert_eq!(head.idle_timeout, seconds.map(Duration::from_secs));
        }
    }

    #[test]
    fn a_head_can_arrive_byte_by_byte() {
        let text = b"HTTP/1.1 299 Fine\r\nX: y\r\n\r\n";
        let (mut bytes, mut searched) = (BytesMut::new(), 0);
        for byte in &text[..text.len() - 1] {
            bytes.extend_from_slice(&[*byte]);
            let head = parse_response(&mut bytes, &mut searched, &Method::GET).unwrap();
            assert!(head.is_none());
        }
        bytes.extend_from_slice(b"\n");
        let head = parse_response(&mut bytes, &mut searched, &Method::GET)
            .unwrap()
            .unwrap();
        assert_eq!(head.parts.headers["x"], "y");
        let reason = head.parts.extensions.get::<ReasonPhrase>().unwrap();
        assert_eq!(reason.as_bytes(), b"Fine");
    }
}
