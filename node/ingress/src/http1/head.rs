//! Heads: what a frontend says before its body, and where that ends; lines of both directions.

use std::mem::MaybeUninit;
use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use http::header::{CONNECTION, CONTENT_LENGTH, TRANSFER_ENCODING};
use http::response::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, Version};
use httparse::{Header, Status};
use hyper::ext::ReasonPhrase;

use crate::headers::{number, repeated_number};
use crate::limits::HEADERS;

/// What says where the body of a response ends, and whether another may follow.
const FRAMING: [&str; 4] = [
    "transfer-encoding",
    "content-length",
    "connection",
    "keep-alive",
];

/// What a frontend sent is not HTTP/1.1, or not to be read in one way only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Malformed {
    #[error("its head cannot be read: {0}")]
    Head(#[from] httparse::Error),
    #[error("its head is too long")]
    TooLong,
    #[error("it says again and again that there will be a response")]
    Interim,
    #[error("its head does not say where its body ends")]
    Length,
    #[error("its body is not in proper chunks")]
    Chunk,
}

/// A head, and what it says of what follows.
#[derive(Debug)]
pub(super) struct Head {
    pub(super) parts: Parts,
    pub(super) body: Length,
    /// The connection may carry another request after this.
    pub(super) lasts: bool,
    /// How long the upstream keeps the connection while it is idle, if it announces that.
    pub(super) idle_timeout: Option<Duration>,
}

/// Where a body ends (RFC 9112, 6.3).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Length {
    Bytes(u64),
    Chunked,
    /// Where the connection does.
    Rest,
}

/// Takes the head of a response to `asked` out of what was read; `None` when some of it is missing.
/// `searched` remembers from call to call how far its end was looked for.
pub(super) fn response(
    bytes: &mut BytesMut,
    searched: &mut usize,
    asked: &Method,
) -> Result<Option<Head>, Malformed> {
    let Some(end) = end(bytes, *searched) else {
        *searched = bytes.len();
        return Ok(None);
    };
    *searched = 0;
    let bytes = bytes.split_to(end).freeze();
    let mut room = [const { MaybeUninit::uninit() }; HEADERS];
    let mut head = httparse::Response::new(&mut []);
    let parsed = parser().parse_response_with_uninit_headers(&mut head, &bytes, &mut room)?;
    let (Status::Complete(_), Some(code), Some(version)) = (parsed, head.code, head.version) else {
        return Err(Malformed::Head(httparse::Error::Status));
    };
    let status = StatusCode::from_u16(code).map_err(|_| httparse::Error::Status)?;
    let (mut parts, ()) = Response::new(()).into_parts();
    parts.status = status;
    parts.version = match version {
        0 => Version::HTTP_10,
        _ => Version::HTTP_11,
    };
    let [encoding, length, connection, keep_alive];
    (parts.headers, [encoding, length, connection, keep_alive]) =
        headers(&bytes, head.headers, &FRAMING)?;
    // What the frontend calls its status is passed on where it has a name of its own for it.
    if let Some(reason) = head.reason
        && Some(reason) != status.canonical_reason()
        && let Ok(reason) = ReasonPhrase::try_from(reason.as_bytes())
    {
        parts.extensions.insert(reason);
    }
    let body = self::length(&parts, asked, [encoding, length])?;
    let says = |what| connection && connection_says(&parts.headers, what);
    let lasts = match parts.version {
        Version::HTTP_11 => !says("close"),
        _ => says("keep-alive"),
    };
    // With both, somebody on the way may have believed the other one. And a body that was spoken of where there
    // is none may follow all the same: small servers answer HEAD as they answer GET, and the next client would
    // take it for his answer.
    let feared = body == Length::Bytes(0) && (encoding || length && speaks_of_some(&parts.headers));
    let doubtful = encoding && length || feared;
    let lasts = lasts && !doubtful && body != Length::Rest;
    let idle_timeout = keep_alive.then(|| idle_timeout(&parts.headers)).flatten();
    Ok(Some(Head {
        parts,
        body,
        lasts,
        idle_timeout,
    }))
}

/// Reads `Keep-Alive: timeout=5, max=100`.
fn idle_timeout(headers: &HeaderMap) -> Option<Duration> {
    let mut parameters = headers.get("keep-alive")?.to_str().ok()?.split(',');
    let seconds = parameters.find_map(|parameter| {
        let (name, value) = parameter.trim().split_once('=')?;
        name.eq_ignore_ascii_case("timeout").then_some(value)
    });
    Some(Duration::from_secs(seconds?.parse::<u32>().ok()?.into()))
}

/// A proxy must remove whitespace between a field name and its colon from a response (RFC 9112, 5.1).
fn parser() -> httparse::ParserConfig {
    let mut parser = httparse::ParserConfig::default();
    parser.allow_spaces_after_header_name_in_responses(true);
    parser
}

/// Takes trailers out of what was read, with the empty line behind them; `None` when some are missing.
pub(super) fn trailers(bytes: &mut BytesMut) -> Result<Option<HeaderMap>, Malformed> {
    if bytes.starts_with(b"\r\n") {
        bytes.advance(2);
        return Ok(Some(HeaderMap::new()));
    }
    let Some(end) = end(bytes, 0) else {
        return Ok(None);
    };
    // httparse applies its configuration only to whole messages.
    let bytes = Bytes::from([b"HTTP/1.1 200\r\n", &bytes.split_to(end)[..]].concat());
    let mut room = [httparse::EMPTY_HEADER; HEADERS];
    let mut head = httparse::Response::new(&mut room);
    match parser().parse_response(&mut head, &bytes)? {
        Status::Complete(_) => headers(&bytes, head.headers, &[]).map(|(all, [])| Some(all)),
        Status::Partial => Err(Malformed::Chunk),
    }
}

/// Takes what there is of so many bytes, and counts them off.
pub(super) fn take(bytes: &mut BytesMut, left: &mut u64) -> Bytes {
    let step = usize::try_from(*left).map_or(bytes.len(), |left| left.min(bytes.len()));
    *left -= step as u64;
    bytes.split_to(step).freeze()
}

/// Where the empty line ends that follows a head. Some frontends end lines by LF alone.
fn end(bytes: &[u8], searched: usize) -> Option<usize> {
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

/// The headers, as slices of the head that they stand in, and whether each of `wanted` is among them: to ask
/// for all that are seldom there, one after the other, costs more than to look at those that are.
#[inline(always)] // so that `wanted` is compared as constants
pub(super) fn headers<const N: usize>(
    head: &Bytes,
    parsed: &[Header<'_>],
    wanted: &[&str; N],
) -> Result<(HeaderMap, [bool; N]), Malformed> {
    let mut headers = HeaderMap::with_capacity(parsed.len());
    let mut there = [false; N];
    for header in parsed {
        let name = HeaderName::from_bytes(header.name.as_bytes());
        let value = HeaderValue::from_maybe_shared(head.slice_ref(header.value));
        let (Ok(name), Ok(value)) = (name, value) else {
            return Err(Malformed::Head(httparse::Error::HeaderValue));
        };
        for (there, wanted) in there.iter_mut().zip(wanted) {
            *there |= header.name.eq_ignore_ascii_case(wanted);
        }
        headers.append(name, value);
    }
    Ok((headers, there))
}

/// Where the body ends, of which a transfer coding or a length may speak.
fn length(
    parts: &Parts,
    asked: &Method,
    [encoding, length]: [bool; 2],
) -> Result<Length, Malformed> {
    let (status, headers) = (parts.status, &parts.headers);
    let never = [StatusCode::NO_CONTENT, StatusCode::NOT_MODIFIED].contains(&status);
    if status.is_informational() || never || asked == Method::HEAD {
        return Ok(Length::Bytes(0));
    }
    if !(encoding || length) {
        return Ok(Length::Rest);
    }
    let codings = encoding.then(|| headers.get_all(TRANSFER_ENCODING));
    let codings = codings.into_iter().flatten();
    let codings = codings.flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    let mut codings = codings
        .map(<[u8]>::trim_ascii)
        .filter(|coding| !coding.is_empty() && !coding.eq_ignore_ascii_case(b"identity"));
    if let Some(first) = codings.next() {
        // Others would have to be undone, for their name ends here. And HTTP/1.0 knows none, so who says one
        // there means something else.
        let chunked = |coding: &[u8]| coding.eq_ignore_ascii_case(b"chunked");
        // Said twice it is meant once, by apps that pass on what they were sent.
        let alone = chunked(first) && codings.all(chunked);
        return match alone && parts.version == Version::HTTP_11 {
            true => Ok(Length::Chunked),
            false => Err(Malformed::Length),
        };
    }
    let mut lengths = headers.get_all(CONTENT_LENGTH).iter().map(repeated_number);
    let Some(first) = lengths.next() else {
        return Ok(Length::Rest);
    };
    match first.filter(|first| lengths.all(|other| other == Some(*first))) {
        Some(length) => Ok(Length::Bytes(length)),
        None => Err(Malformed::Length),
    }
}

fn speaks_of_some(headers: &HeaderMap) -> bool {
    let mut lengths = headers.get_all(CONTENT_LENGTH).iter();
    lengths.any(|length| number(length) != Some(0))
}

/// Writes a line of a head or of trailers.
pub(super) fn write_field(into: &mut BytesMut, name: &HeaderName, value: &[u8]) {
    into.extend_from_slice(name.as_str().as_bytes());
    into.extend_from_slice(b": ");
    into.extend_from_slice(value);
    into.extend_from_slice(b"\r\n");
}

/// Whether `Connection` names this.
pub(super) fn connection_says(headers: &HeaderMap, what: &str) -> bool {
    let values = headers.get_all(CONNECTION).iter();
    let mut tokens = values.flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    tokens.any(|token| token.trim_ascii().eq_ignore_ascii_case(what.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str, asked: &Method) -> Result<Option<(Head, usize)>, Malformed> {
        let (mut bytes, mut searched) = (BytesMut::from(text), 0);
        let head = response(&mut bytes, &mut searched, asked)?;
        Ok(head.map(|head| (head, bytes.len())))
    }

    #[test]
    fn where_a_body_ends_and_whether_the_connection_lasts() {
        use Length::{Bytes, Chunked, Rest};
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
            ("HTTP/1.1 200 OK\r\n", Rest, false),
            ("HTTP/1.1 204 No Content\r\n", Bytes(0), true),
            (
                "HTTP/1.1 304 Not Modified\r\nContent-Length: 5\r\n",
                Bytes(0),
                false,
            ),
            ("HTTP/1.1 304 Not Modified\r\n", Bytes(0), true),
            ("HTTP/1.1 103 Early Hints\r\n", Bytes(0), true),
        ];
        for (lines, body, lasts) in table {
            let end = if lines.contains('\r') { "\r\n" } else { "\n" };
            let (head, rest) = read(&format!("{lines}{end}rest"), &Method::GET)
                .unwrap()
                .unwrap();
            assert_eq!((head.body, head.lasts, rest), (body, lasts, 4), "{lines:?}");
        }
        for (length, lasts) in [("5", false), ("0", true)] {
            let text = format!("HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n");
            let (head, _) = read(&text, &Method::HEAD).unwrap().unwrap();
            assert_eq!((head.body, head.lasts), (Bytes(0), lasts));
            assert_eq!(head.parts.headers[CONTENT_LENGTH], length, "still said");
        }
    }

    #[test]
    fn what_can_be_read_in_two_ways_is_refused() {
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
    fn a_head_may_come_byte_by_byte() {
        let text = b"HTTP/1.1 299 Fine\r\nX: y\r\n\r\n";
        let (mut bytes, mut searched) = (BytesMut::new(), 0);
        for byte in &text[..text.len() - 1] {
            bytes.extend_from_slice(&[*byte]);
            let head = response(&mut bytes, &mut searched, &Method::GET).unwrap();
            assert!(head.is_none());
        }
        bytes.extend_from_slice(b"\n");
        let head = response(&mut bytes, &mut searched, &Method::GET)
            .unwrap()
            .unwrap();
        assert_eq!(head.parts.headers["x"], "y");
        let reason = head.parts.extensions.get::<ReasonPhrase>().unwrap();
        assert_eq!(reason.as_bytes(), b"Fine");
    }
}
